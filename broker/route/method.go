package route

import (
	"context"
	"errors"
	"net/netip"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// MaxBatch limits the requests that are forwarded together.
const MaxBatch = 256

// Errors of forwarded requests. None of them was applied.
var (
	ErrLeaderUnreachable = errcode.New(errcode.NoLeader, "the shard's leader is unreachable")
	ErrTokenRejected     = errcode.New(errcode.AuthenticationFailed,
		"the shard's leader rejected the token, which may have expired; authenticate again")
	ErrForbidden  = errcode.New(errcode.UnauthorizedTopic, "forbidden")
	ErrStaleRoute = errcode.New(errcode.NotReady, "the shard's leader has not received the latest metadata")
	ErrMalformed  = errcode.New(errcode.InvalidRequest, "malformed forwarded request")
	errDraining   = errcode.New(errcode.NotReady, "the shard's leader is shutting down")
)

var errNoResponse = errcode.New(errcode.Unacknowledged, "forwarded to the shard's leader, which did not respond")

// Batch holds up to MaxBatch requests of one client for one shard.
type Batch interface {
	// Size returns the number of requests, and the bytes that they hold.
	Size() (requests int, bytes int64)
}

// Handler authorizes a forwarded batch for the client, and executes it on this node. It returns one result for each
// request, or an error for all of them.
type Handler[B Batch, Result any] func(
	ctx context.Context, client *auth.Identity, topic *metadata.Topic, partition int32, batch B,
) ([]Result, error)

// Method forwards one kind of batch. It is immutable.
type Method[B Batch, Result any] struct {
	rpc *rpc.Method[request[B], []Result]
}

type request[B any] struct {
	Route header
	Body  B
}

type header struct {
	Topic     ids.TopicID
	Partition int32
	Epoch     ids.LeaderEpoch // in which the sender believes the receiver to lead
	// Tenant and Token are the client's credential.
	Tenant, Token string
	Address       string // of the client, for ACLs that name a host
}

// NewMethod is like rpc.NewMethod. The request message has the fields route and body, and the response is a list.
func NewMethod[B Batch, Result any](name string) Method[B, Result] {
	return Method[B, Result]{rpc.NewMethod[request[B], []Result](name, rpc.Forwarding)}
}

// Forward makes one attempt to execute batch on the leader, and returns one result for each request. The leader may
// have applied the requests if the error is Unconfirmed.
func (m Method[B, Result]) Forward(
	ctx context.Context, r *Router, client *auth.Identity, shard ids.ShardID, to *errcode.NotLeaderError, batch B,
) (results []Result, err error) {
	count, bytes := batch.Size()
	r.opts.Memory.Charge(bytes) // for the encoded copy
	defer r.opts.Memory.Release(bytes)
	c := leader.Client{RPC: r.opts.Peers, Image: r.opts.Broker.Image, Timeout: r.Timeout()}
	if node, _ := c.Image().Node(ids.BrokerID(to.Leader)); node.Unreachable && !node.Stopping {
		err = rpc.ErrNotSent // a connection to it may still be open, and the outcome would be unknown
	} else {
		h := header{
			shard.Topic, shard.Partition, ids.LeaderEpoch(to.Epoch), client.Tenant, client.Token, client.Address.String(),
		}
		results, err = leader.CallBroker(ctx, c, m.rpc, ids.BrokerID(to.Leader), request[B]{h, batch}, shard)
	}
	outcome := "responded"
	switch {
	case errors.Is(err, rpc.ErrNotSent), errors.Is(err, leader.ErrNone):
		outcome, err = "not_sent", ErrLeaderUnreachable
	case errors.Is(err, rpc.ErrNoResponse), err == nil && len(results) != count:
		outcome, err = "unknown", errNoResponse
	case errcode.Of(err) == errcode.AuthenticationFailed:
		err = ErrTokenRejected
	}
	r.forwards.WithLabelValues(outcome).Add(float64(count))
	return results, err
}

// Handle serves the batches that other nodes forward, until r is closed. It must not overlap another Handle or Close.
func (m Method[B, Result]) Handle(r *Router, h Handler[B, Result]) {
	if !r.Clustered() {
		return
	}
	serve := func(ctx context.Context, _ ids.NodeID, req request[B]) ([]Result, error) {
		r.served.Store(true)
		if !r.serving.TryAcquire(1) {
			return nil, errDraining
		}
		defer r.serving.Release(1)
		count, bytes := req.Body.Size()
		r.opts.Memory.Charge(bytes) // the transport limits the bytes in flight
		defer r.opts.Memory.Release(bytes)
		to := &req.Route
		topic := r.opts.Broker.Image().TopicByID(to.Topic)
		if topic == nil || to.Partition < 0 || int(to.Partition) >= len(topic.Partitions) {
			return nil, ErrStaleRoute
		}
		switch p := &topic.Partitions[to.Partition]; {
		case count > MaxBatch:
			return nil, ErrMalformed
		case to.Epoch > p.Epoch:
			return nil, ErrStaleRoute
		case to.Epoch < p.TermStart: // later epochs continue the same term
			return nil, &errcode.NotLeaderError{Leader: int32(p.Leader), Epoch: int32(p.Epoch)}
		}
		client, err := r.Verify(ctx, to.Tenant, to.Token)
		if err != nil {
			return nil, err
		}
		from, _ := netip.ParseAddr(to.Address) // an unknown address fails closed
		return h(ctx, client.From(from), topic, to.Partition, req.Body)
	}
	r.stops = append(r.stops, m.rpc.Handle(r.opts.Peers, serve))
}
