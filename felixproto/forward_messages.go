package felixproto

import (
	"time"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

var forwardMethod = rpc.NewMethod[*forwardRequest, []forwardResult]("Native.Forward", rpc.Forwarding, rpc.AnyNode)

// maxForwardBodies limits the publishes in one forwarded request.
const maxForwardBodies = 256

var errMalformedForward = errcode.New(errcode.InvalidRequest, "felixproto: malformed forwarded message")

// forwardRequest is a request to a shard's leader.
type forwardRequest struct {
	Topic     ids.TopicID
	Partition int32
	Epoch     ids.LeaderEpoch
	// Tenant and Token are the client's credential.
	Tenant string
	Token  string
	// Batches holds one record batch per publish, and PayloadBytes its size for quotas. Both are empty if Cache is set.
	Batches      [][]byte
	PayloadBytes []int
	Cache        *forwardedCacheCall
}

// forwardedCacheCall is a cache.Request with the name of its cache.
type forwardedCacheCall struct {
	Namespace string
	Name      string
	Op        cache.Op
	Key       string
	Value     []byte
	TTL       time.Duration
	Version   uint64
	Delta     int64
	MaxBytes  int
}

// forwardResult is the outcome of one publish or cache call.
type forwardResult struct {
	Err    error
	Offset ids.Offset

	Applied   bool
	Exists    bool
	Version   uint64
	Counter   int64
	NeedBytes int
	Value     []byte
}
