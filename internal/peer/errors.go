package peer

import (
	"errors"

	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
)

// Reasons why either end rejects a connection.
var (
	ErrWrongCluster = errors.New("wrong cluster id")
	ErrWrongNode    = errors.New("wrong node id")
	ErrCertificate  = errors.New("peer certificate rejected")
	ErrRevoked      = errors.New("peer certificate revoked")
	// ErrNoService means that the node is starting, is stopping, or lacks the role that provides the service.
	ErrNoService = errors.New("service not available")
)

// ErrDuplicateNode means that another process is running with this node's ID.
var ErrDuplicateNode = errcode.New(errcode.PolicyViolation, "duplicate node id")

// Failures of a request.
var (
	// ErrNotSent means that the handler did not run, so a retry is safe.
	ErrNotSent = errors.New("request not sent")
	// ErrNoResponse means that the outcome is unknown: the handler may have run, or may still run.
	ErrNoResponse = errors.New("no response from peer")
)

// IsMisconfigured reports whether a connection failed for a reason that an operator has to fix.
func IsMisconfigured(err error) bool {
	return errors.Is(err, ErrWrongCluster) || errors.Is(err, ErrWrongNode) || errors.Is(err, ErrCertificate) ||
		errors.Is(err, ErrMalformed) || errors.Is(err, ErrRevoked)
}

const (
	reasonNetwork = "network"
	reasonLookup  = "lookup" // only a label of failed dials; it is never sent
	reasonRevoked = "revoked"
)

// reasons names the connection errors in hello frames and metric labels.
var reasons = map[string]error{
	"cluster_id": ErrWrongCluster, "node_id": ErrWrongNode, "certificate": ErrCertificate, "service": ErrNoService,
	"malformed": ErrMalformed, "limit": connlimit.ErrTotalLimit, "ip_limit": connlimit.ErrPerIPLimit,
	reasonRevoked: ErrRevoked,
}

func reasonOf(err error) string {
	for reason, sentinel := range reasons {
		if errors.Is(err, sentinel) {
			return reason
		}
	}
	return reasonNetwork
}

// remoteError has the text of an error on another node, and wraps its local equivalent.
type remoteError struct {
	text  string
	cause error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.cause }
