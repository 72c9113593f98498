package txn

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// callTimeout limits a request to another node or to the controller.
const callTimeout = 5 * time.Second

// Participant stores the records or offsets of transactions on this node.
type Participant interface {
	// WriteMarker appends a marker if this node leads the shard in the given epoch. wait blocks until it is committed.
	WriteMarker(context.Context, ids.ShardID, ids.LeaderEpoch, replica.EndTransaction) (wait func() error, _ error)
	OpenTransactions() []replica.OpenTransaction
}

// ServiceOptions configures a Service. It supplies Options.WriteMarkers itself.
type ServiceOptions struct {
	Options
	Self  ids.BrokerID
	Image func() *metadata.Image
	// Sync waits until Image has the controller's latest metadata.
	Sync func(context.Context) error
	// EnsureTopic creates the transactions topic if it does not exist.
	EnsureTopic func(context.Context) error
	// RPC is the endpoint on which the service calls, and is called by, the services of all brokers.
	RPC *rpc.Endpoint
	// Offsets stores the groups topic, and may be nil. Records stores all other topics.
	Records, Offsets Participant
}

// Service connects this node's Coordinator and partitions to those of the cluster. It is safe for concurrent use.
type Service struct {
	*Coordinator
	node    ServiceOptions
	leaders leader.Client
	stops   []func() // each stops a handler

	checkMu  sync.Mutex                           // serializes EndOrphans
	suspects map[replica.OpenTransaction]*suspect // guarded by checkMu
}

// NewService returns a Service and registers its handlers. It does no I/O and starts no goroutines.
func NewService(opts ServiceOptions) *Service {
	s := &Service{node: opts, leaders: leader.Client{RPC: opts.RPC, Image: opts.Image, Timeout: callTimeout}}
	opts.WriteMarkers = s.writeMarkers
	s.Coordinator = New(opts.Options)
	s.stops = []func(){
		enlistMethod.Handle(opts.RPC, func(ctx context.Context, _ ids.NodeID, e *Enlistment) (Enlisted, error) {
			return s.enlist(ctx, e)
		}),
		markersMethod.Handle(opts.RPC, func(ctx context.Context, _ ids.NodeID, req *markerRequest) ([]error, error) {
			return s.writeLocalMarkers(ctx, req), nil
		}),
		resolveMethod.Handle(opts.RPC, func(_ context.Context, _ ids.NodeID, req *resolveRequest) ([]verdict, error) {
			return s.resolve(req)
		}),
	}
	return s
}

// Close closes the coordinator, and then stops the handlers, through which it writes its last markers.
func (s *Service) Close(ctx context.Context) {
	s.Coordinator.Close(ctx)
	for _, stop := range s.stops {
		stop()
	}
}

// EnsureTopic creates the transactions topic if it does not exist.
func (s *Service) EnsureTopic(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return s.node.EnsureTopic(ctx)
}

var (
	enlistMethod  = rpc.NewMethod[*Enlistment, Enlisted]("Transactions.Enlist", rpc.Transactions, rpc.AnyNode)
	markersMethod = rpc.NewMethod[*markerRequest, []error]("Transactions.WriteMarkers", rpc.Transactions, rpc.AnyNode)
	resolveMethod = rpc.NewMethod[*resolveRequest, []verdict]("Transactions.Resolve", rpc.Transactions, rpc.AnyNode)
)

var errBadMessage = errors.New("txn: malformed message from another node")

// Enlistment asks a coordinator whether a producer may write to partitions (KIP-890).
type Enlistment struct {
	Key        Key
	Producer   Producer
	Partitions []ids.ShardID
	Add        bool // add the partitions to the transaction, instead of only checking them
}

// Enlisted is the result of an Enlistment.
type Enlisted struct {
	Missing          []ids.ShardID // not part of an ongoing transaction
	CoordinatorEpoch int32
}

// Enlist sends e to its coordinator, on any node. It fails with ErrFenced, ErrUnknownProducer or ErrNotAvailable.
func (s *Service) Enlist(ctx context.Context, e *Enlistment) (Enlisted, error) {
	res, err := leader.Call(ctx, s.leaders, enlistMethod, shardID(ShardOf(e.Key)), e)
	switch errcode.Of(err) {
	case errcode.OK:
		return res, nil
	case errcode.InvalidTxnState:
		// No transaction is ongoing. A batch that opened one in a partition would get no marker from the coordinator.
		return Enlisted{Missing: e.Partitions}, nil
	case errcode.ProducerFenced:
		return Enlisted{}, ErrFenced
	case errcode.InvalidProducerIDMapping:
		return Enlisted{}, ErrUnknownProducer
	default:
		return Enlisted{}, ErrNotAvailable
	}
}

func (c *Coordinator) enlist(ctx context.Context, e *Enlistment) (out Enlisted, err error) {
	if e.Add {
		err = c.Add(ctx, e.Key, e.Producer, e.Partitions)
	} else {
		out.Missing, err = c.Verify(ctx, e.Key, e.Producer, e.Partitions)
	}
	if err != nil {
		return out, err
	}
	err = c.shards.Do(shardID(ShardOf(e.Key)), func(s *shard, _ *projection.Tx) error {
		// A shard of the groups topic stores no markers. It stores this epoch with the offsets instead, so that it can
		// reject the markers of earlier coordinators after a failover.
		out.CoordinatorEpoch = s.epoch
		return nil
	})
	return out, err
}
