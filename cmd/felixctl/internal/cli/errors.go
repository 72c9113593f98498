package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/internal/stall"
)

// Exit statuses, as documented in docs/reference/felixctl.md.
const (
	ExitOK          = 0
	ExitFailure     = 1
	ExitUsage       = 2
	ExitUnreachable = 3
	ExitRejected    = 4
	ExitNotFound    = 5
	ExitInterrupted = 130 // 128 + SIGINT, the shell convention
)

// StatusError attaches a process exit status to an error.
type StatusError struct {
	status int
	err    error
}

// Error returns the message of the wrapped error.
func (e *StatusError) Error() string { return e.err.Error() }

// Unwrap returns the wrapped error.
func (e *StatusError) Unwrap() error { return e.err }

// UsageErrorf formats an error with the status ExitUsage.
func UsageErrorf(format string, args ...any) error {
	return WithStatus(ExitUsage, fmt.Errorf(format, args...))
}

// NotFoundErrorf formats an error with the status ExitNotFound.
func NotFoundErrorf(format string, args ...any) error {
	return WithStatus(ExitNotFound, fmt.Errorf(format, args...))
}

// RejectedErrorf formats an error with the status ExitRejected.
func RejectedErrorf(format string, args ...any) error {
	return WithStatus(ExitRejected, fmt.Errorf(format, args...))
}

// UnreachableErrorf formats an error with the status ExitUnreachable.
func UnreachableErrorf(format string, args ...any) error {
	return WithStatus(ExitUnreachable, fmt.Errorf(format, args...))
}

// InterruptedErrorf formats an error with the status ExitInterrupted.
func InterruptedErrorf(format string, args ...any) error {
	return WithStatus(ExitInterrupted, fmt.Errorf(format, args...))
}

// messageError wraps an error and replaces its message with user-facing text.
type messageError struct {
	text  string
	cause error
}

// Error returns the replacement message.
func (s *messageError) Error() string { return s.text }

// Unwrap returns the wrapped error.
func (s *messageError) Unwrap() error { return s.cause }

// ExitStatusOf returns the exit status attached to err, or derives one from the type of err.
func ExitStatusOf(err error) int {
	var s *StatusError
	var kafkaErr *kerr.Error
	var network net.Error
	var file *fs.PathError
	switch {
	case errors.As(err, &s):
		return s.status
	case errors.Is(err, kafka.ErrNotFound):
		return ExitNotFound
	case errors.Is(err, kafka.ErrRejected):
		return ExitRejected
	case errors.As(err, &file):
		return ExitFailure // checked first because the wrapped syscall.Errno also implements net.Error
	case errors.As(err, &kafkaErr):
		if isKafkaNotFound(kafkaErr) {
			return ExitNotFound
		}
		return ExitRejected
	case errors.As(err, &network), errors.Is(err, context.DeadlineExceeded), errors.Is(err, kafka.ErrUnavailable):
		return ExitUnreachable
	default:
		return ExitFailure
	}
}

// IsBrokenPipe reports whether err means that the reader closed standard output, as head does.
func IsBrokenPipe(err error) bool {
	var file *fs.PathError
	return errors.As(err, &file) && errors.Is(file, syscall.EPIPE)
}

// IsUnknownAuthority reports whether err means that no trusted CA has signed the server's certificate.
func IsUnknownAuthority(err error) bool {
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		return true
	}
	// The macOS verifier returns an untyped error for a certificate that also breaks one of Apple's rules, such as the
	// maximum lifetime. Specifying the CA is still the remedy, because that selects Go's verifier.
	hasOtherCause := errors.As(err, new(x509.HostnameError)) || errors.As(err, new(x509.CertificateInvalidError))
	return errors.As(err, new(*tls.CertificateVerificationError)) && !hasOtherCause
}

// NetworkError returns an error with a remedy if err means that the name of the server at addr could not be looked up,
// or that a transfer has stalled. Otherwise it returns nil. flag is the source of addr.
func (a *App) NetworkError(addr, flag string, err error) error {
	// Drop the cause, because ExplainError would attribute a timeout to the server.
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return UnreachableErrorf("cannot reach %s (%s): check %s and this machine's name servers", addr,
			lookup.Error(), flag)
	}
	if errors.Is(err, stall.ErrStalled) {
		return UnreachableErrorf("a transfer to or from %s has stalled for %s: check the network, or try a longer "+
			"--timeout", addr, a.Timeout)
	}
	return nil
}

// ExpiredCertificateError returns an error with a remedy if err means that the certificate of the server at addr, or
// its CA, is not valid at this time. Otherwise it returns nil.
func ExpiredCertificateError(addr string, err error) error {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	if !ok || invalid.Reason != x509.Expired {
		return nil
	}
	if time.Now().Before(invalid.Cert.NotBefore) {
		return UnreachableErrorf("the certificate of %s is not valid yet (%w): check this machine's clock", addr, err)
	}
	remedy := "run felix init renew, and install the new files"
	if invalid.Cert.IsCA {
		remedy = "start to replace that CA with felix init replace-ca server add"
	}
	return WithMessage(ExitUnreachable, err, fmt.Sprintf("the certificate %q of %s expired on %s: %s "+
		"(see docs/guides/runbooks.md)", invalid.Cert.Subject.CommonName, addr,
		invalid.Cert.NotAfter.UTC().Format("2006-01-02 15:04 UTC"), remedy))
}

// CertificateFailure remembers that a server's certificate was rejected while a command tried several addresses. The
// clients return only the last address's error, and that node may merely be down. It is safe for concurrent use.
type CertificateFailure struct{ err atomic.Pointer[error] }

// Note records the result of one attempt to connect.
func (f *CertificateFailure) Note(err error) {
	if isCertificateError(err) {
		f.err.Store(&err)
	}
}

func isCertificateError(err error) bool {
	return IsUnknownAuthority(err) || errors.As(err, new(x509.CertificateInvalidError)) ||
		errors.As(err, new(x509.HostnameError))
}

// Explain returns the noted error if there is one and err means that a server is unreachable. Otherwise it returns err.
func (f *CertificateFailure) Explain(err error) error {
	if noted := f.err.Load(); noted != nil && ExitStatusOf(err) == ExitUnreachable {
		return *noted
	}
	return err
}

func isKafkaNotFound(e *kerr.Error) bool {
	return errors.Is(e, kerr.UnknownTopicOrPartition) || errors.Is(e, kerr.UnknownTopicID) ||
		errors.Is(e, kerr.GroupIDNotFound)
}

// WithStatus attaches an exit status to err, which must not be nil.
func WithStatus(status int, err error) error { return &StatusError{status: status, err: err} }

// WithMessage returns an error that wraps cause, has the given exit status and prints as text.
func WithMessage(status int, cause error, text string) error {
	return WithStatus(status, &messageError{text: text, cause: cause})
}

// ExplainError converts context cancellation and deadline errors into user-facing errors with an exit status. It
// returns other errors unchanged.
func (a *App) ExplainError(ctx context.Context, err error) error {
	var known *StatusError
	has := errors.As(err, &known)
	switch {
	case has && known.status == ExitInterrupted:
		return err
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return InterruptedErrorf("interrupted")
	case has && errors.As(err, new(*net.DNSError)):
		return err // the lookup has timed out, not the server
	case errors.Is(err, context.DeadlineExceeded) && (!has || known.status == ExitUnreachable):
		if lookupErr := a.Clock.LookupError(); lookupErr != nil {
			return LookupFailedError(lookupErr)
		}
		return UnreachableErrorf("no response from the server at %s within %s: the server or the network has stalled; "+
			"check both, or try a longer --timeout", a.Brokers, a.Timeout)
	default:
		return err
	}
}

// LookupFailedError returns the error for a host name that could not be looked up. It does not wrap err, which may be a
// timeout that is not the server's.
func LookupFailedError(err error) error {
	return UnreachableErrorf("cannot look up the server's host name (%s): check the name and the name servers",
		err.Error())
}

// PrintError writes err to standard error in the selected output format.
func (a *App) PrintError(err error, status int) {
	if a.WantsJSON() {
		a.writeStderrJSON(map[string]any{"error": err.Error(), "exit": status})
		return
	}
	a.writeStderr("felixctl: " + err.Error())
}

// WithOp prefixes err with an operation, as in "create stream orders: ...", and keeps its exit status. It returns nil
// if err is nil.
func WithOp(op string, err error) error {
	if err == nil {
		return nil
	}
	return WithMessage(ExitStatusOf(err), err, op+": "+err.Error())
}
