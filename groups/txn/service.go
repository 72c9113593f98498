package txn

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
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
	Image func() *cluster.Image
	// Sync waits until Image has the controller's latest metadata.
	Sync func(context.Context) error
	// EnsureTopic creates the transactions topic if it does not exist.
	EnsureTopic func(context.Context) error
	// Call passes a request to Service.Handle on another node.
	Call func(context.Context, cluster.Node, []byte) ([]byte, error)
	// Offsets stores the groups topic, and may be nil. Records stores all other topics.
	Records, Offsets Participant
}

// Service connects this node's Coordinator and partitions to those of the cluster. It is safe for concurrent use.
type Service struct {
	*Coordinator
	node ServiceOptions

	mu        sync.Mutex
	firstSeen map[replica.OpenTransaction]time.Time // guarded by mu
}

// NewService returns a Service. It does no I/O and starts no goroutines.
func NewService(opts ServiceOptions) *Service {
	s := &Service{node: opts}
	opts.WriteMarkers = s.writeMarkers
	s.Coordinator = New(opts.Options)
	return s
}

// EnsureTopic creates the transactions topic if it does not exist.
func (s *Service) EnsureTopic(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return s.node.EnsureTopic(ctx)
}

// request is the JSON message between nodes. Exactly one field is set.
type request struct {
	Enlist  *Enlistment     `json:",omitempty"`
	Markers *markerRequest  `json:",omitempty"`
	Resolve *resolveRequest `json:",omitempty"`
}

type response struct {
	Enlisted Enlisted  `json:",omitzero"`
	Errors   [][]byte  `json:",omitempty"` // per marker: nil, or the result of peer.EncodeError
	Verdicts []verdict `json:",omitempty"`
}

var errBadMessage = errors.New("txn: malformed message from another node")

// Handle serves a request from another node. It is a peer.Handler.
func (s *Service) Handle(ctx context.Context, _ ids.NodeID, body []byte) ([]byte, error) {
	var req request
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	res, err := s.serve(ctx, req)
	if err != nil {
		return nil, err
	}
	return json.Marshal(res)
}

func (s *Service) serve(ctx context.Context, req request) (res response, err error) {
	switch {
	case req.Enlist != nil:
		res.Enlisted, err = s.enlist(ctx, req.Enlist)
	case req.Markers != nil:
		res.Errors = s.writeLocalMarkers(ctx, req.Markers)
	case req.Resolve != nil:
		res.Verdicts, err = s.resolve(req.Resolve)
	default:
		err = errBadMessage
	}
	return res, err
}

// call serves req on a broker, which may be this one.
func (s *Service) call(ctx context.Context, to ids.BrokerID, req request) (res response, _ error) {
	if to == s.node.Self {
		return s.serve(ctx, req)
	}
	node, ok := s.node.Image().Node(to)
	if !ok {
		return res, errcode.New(errcode.NoLeader, "the shard has no leader")
	}
	body, err := json.Marshal(req)
	if err != nil {
		return res, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if body, err = s.node.Call(ctx, node, body); err == nil {
		err = json.Unmarshal(body, &res)
	}
	return res, err
}

// callCoordinator serves req on the leader of a shard of the transactions topic.
func (s *Service) callCoordinator(ctx context.Context, shard int32, req request) (response, error) {
	t := s.node.Image().TopicByID(cluster.TransactionsTopicID)
	if t == nil {
		return response{}, ErrNotAvailable
	}
	return s.call(ctx, t.Partitions[shard].Leader, req)
}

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
	res, err := s.callCoordinator(ctx, ShardOf(e.Key), request{Enlist: e})
	switch errcode.Of(err) {
	case errcode.OK:
		return res.Enlisted, nil
	case errcode.InvalidTxnState:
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
		out.CoordinatorEpoch = s.epoch
		return nil
	})
	return out, err
}
