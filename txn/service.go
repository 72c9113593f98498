package txn

import (
	"context"
	"errors"
	"slices"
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
		enlistMethod.Handle(opts.RPC, func(ctx context.Context, from ids.NodeID, e *Enlistment) (Enlisted, error) {
			isForeign := func(id ids.ShardID) bool { return !hasReplica(opts.Image(), from, id) }
			if rpc.FromBroker(ctx) && slices.ContainsFunc(e.Partitions, isForeign) {
				return Enlisted{}, errNoReplica
			}
			return s.enlist(ctx, e)
		}),
		markersMethod.Handle(opts.RPC, func(ctx context.Context, from ids.NodeID, req *markerRequest) ([]error, error) {
			if rpc.FromBroker(ctx) && !mayCoordinate(opts.Image(), from) {
				return nil, errNoReplica
			}
			return s.writeLocalMarkers(ctx, req), nil
		}),
		resolveMethod.Handle(opts.RPC, func(ctx context.Context, from ids.NodeID, req *resolveRequest) ([]verdict, error) {
			// A broker may abort only in partitions of which it has a replica, or it could abort every transaction.
			isForeign := func(o replica.OpenTransaction) bool { return !hasReplica(opts.Image(), from, o.Shard) }
			if req.Abort && rpc.FromBroker(ctx) && slices.ContainsFunc(req.Open, isForeign) {
				return nil, errNoReplica
			}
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
	enlistMethod  = rpc.NewMethod[*Enlistment, Enlisted]("Transactions.Enlist", rpc.Transactions)
	markersMethod = rpc.NewMethod[*markerRequest, []error]("Transactions.WriteMarkers", rpc.Transactions)
	resolveMethod = rpc.NewMethod[*resolveRequest, []verdict]("Transactions.Resolve", rpc.Transactions)
)

// errNoReplica is retriable, because this node's metadata may be older than the sender's.
var errNoReplica = errcode.New(errcode.NotReady, "txn: the sender has no replica of the shard that it acts for")

func hasReplica(m *metadata.Image, node ids.NodeID, id ids.ShardID) bool {
	n, known := m.NodeByID(node)
	t := m.TopicByID(id.Topic)
	return known && t != nil && id.Partition >= 0 && int(id.Partition) < len(t.Partitions) &&
		t.Partitions[id.Partition].HasCopy(n.Broker)
}

// mayCoordinate reports whether node has a replica of any coordinator. A partition does not know the transactional ID
// of a producer, so it cannot check for the right one.
func mayCoordinate(m *metadata.Image, node ids.NodeID) bool {
	for i := range int32(metadata.TransactionsPartitions) {
		if hasReplica(m, node, shardID(i)) {
			return true
		}
	}
	return false
}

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
