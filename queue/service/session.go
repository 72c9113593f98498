package service

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// maxLeaderCalls limits the partitions that one request of a Session uses at a time.
const maxLeaderCalls = 32

// Client is what a Session needs from the front end that has received a request.
type Client interface {
	// Identity returns the client with its current permissions. It fails once the credential is no longer valid.
	Identity() (*auth.Identity, metadata.ClientCredential, error)
	// Reserve replaces the request's memory with that for a response with the given bytes of records. It may wait.
	Reserve(bytes int) error
	// ForwardVersion3 makes a call to a leader before metadata version 4. Queues.Execute lists the types.
	ForwardVersion3(ctx context.Context, to ids.BrokerID, h *Header, body any) (any, error)
}

// Session runs one request of a client that may send to any node. Each method authorizes it again, because reading it
// may have taken long, and then calls the leaders of the partitions.
type Session struct {
	s        *Queues
	ctx      context.Context //nolint:containedctx // that of the request
	client   Client
	protocol string // for the audit log
	topic    *metadata.Topic
	name     string
	header   Header // from the latest authorization, without partitions
}

// Session returns a session for a queue on t, which must be durable. To keep the client from learning whether a topic
// exists, call Check before the lookup.
func (s *Queues) Session(ctx context.Context, c Client, protocol string, t *metadata.Topic, name string) *Session {
	return &Session{s: s, ctx: ctx, client: c, protocol: protocol, topic: t, name: name}
}

func (x *Session) authorize(a auth.QueueAction) error {
	id, credential, err := x.client.Identity()
	if err != nil {
		return err
	}
	x.header = Header{Topic: x.topic.ID, Credential: x.s.opts.Router.Credential(credential)}
	x.header.Grant, err = x.s.Check(id, x.protocol, a, x.topic.Namespace, x.topic.Name, x.name)
	return err
}

// Header is the part that all calls to a leader have in common.
type Header struct {
	Grant      Grant
	Credential metadata.ClientCredential // see route.Router.Credential
	Topic      ids.TopicID
	Partitions []int32 // several only for a claim and its wait
	MaxBytes   int     // for the records of the result; see NeedsMemoryError
}

type call[Body any] struct {
	Header Header
	Body   Body
}

// method is a call to a leader. It is immutable.
type method[Body, Result any] struct {
	rpc    *rpc.Method[call[Body], Result]
	action auth.QueueAction
	run    func(leading, context.Context, Body) (Result, error)
}

func newMethod[Body, Result any](
	name string, lane rpc.Lane, a auth.QueueAction, run func(leading, context.Context, Body) (Result, error),
) *method[Body, Result] {
	return &method[Body, Result]{rpc.NewMethod[call[Body], Result](name, lane), a, run}
}

// Serve runs the calls of other nodes until stop is called.
func (s *Queues) Serve(e *rpc.Endpoint) (stop func()) {
	stops := []func(){
		awaitMethod.handle(s, e), claimMethod.handle(s, e), updateMethod.handle(s, e), countMethod.handle(s, e),
		cancelMethod.handle(s, e), listMethod.handle(s, e), deadLettersMethod.handle(s, e),
		publishMethod.handle(s, e), sizeMethod.handle(s, e), manageMethod.handle(s, e),
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

func (m *method[Body, Result]) handle(s *Queues, e *rpc.Endpoint) (stop func()) {
	return m.rpc.Handle(e, func(ctx context.Context, _ ids.NodeID, c call[Body]) (Result, error) {
		return m.serve(ctx, s, &c.Header, c.Body)
	})
}

// serve runs the call of another node.
func (m *method[Body, Result]) serve(ctx context.Context, s *Queues, h *Header, body Body) (none Result, _ error) {
	g := &h.Grant
	client, err := s.opts.Router.Identify(ctx, g.Tenant, h.Credential)
	if err == nil && client != nil {
		*g, err = s.Check(client, "http", m.action, g.Namespace, g.Name, g.Queue)
	}
	if err != nil {
		return none, err
	}
	// The sender has admitted the request within its own budget.
	bytes := int64(min(max(h.MaxBytes, 0), MaxRecordBytes))
	s.opts.Memory.Charge(bytes)
	defer s.opts.Memory.Release(bytes)
	return m.execute(ctx, s, h, body)
}

// execute runs an authorized call on this node.
func (m *method[Body, Result]) execute(ctx context.Context, s *Queues, h *Header, body Body) (none Result, _ error) {
	image, g := s.opts.Broker.Image(), &h.Grant
	// The permission is for a name, so that name must lead to the topic.
	t := image.Topic(g.Tenant, g.Namespace, g.Name)
	switch {
	case t == nil || t.ID != h.Topic || !image.HasTenant(g.Tenant, g.Incarnation):
		return none, route.ErrStaleRoute
	case t.Internal || !t.Durable || len(h.Partitions) == 0 || h.MaxBytes < 0:
		return none, route.ErrMalformed
	case slices.Min(h.Partitions) < 0 || int(slices.Max(h.Partitions)) >= len(t.Partitions):
		return none, route.ErrStaleRoute
	}
	ctx, cancel := context.WithTimeout(ctx, s.opts.Router.Timeout())
	defer cancel()
	return m.run(leading{s, h, t}, ctx, body)
}

// leading is a call on the node that leads its partitions.
type leading struct {
	s *Queues
	*Header
	topic *metadata.Topic
}

// open returns the queue on the call's only partition. It waits while this node takes over or hands over that.
func (l leading) open(ctx context.Context) (Queue, error) {
	shard, err := l.s.opts.Router.LeaderShard(ctx, l.topic, l.Partitions[0])
	if err != nil {
		return Queue{}, err
	}
	return l.s.Open(&l.Grant, shard)
}

// openNow is like open for one of several partitions, which must not delay the others.
func (l leading) openNow(partition int32) (Queue, error) {
	shard, err := l.s.opts.Broker.Shard(l.topic, partition)
	if err != nil {
		return Queue{}, err
	}
	return l.s.Open(&l.Grant, shard)
}

// send makes one attempt on a broker. The call was not applied if route.Misrouted is true for the error.
func (m *method[Body, Result]) send(
	ctx context.Context, x *Session, to ids.BrokerID, h *Header, body Body,
) (Result, error) {
	switch b := x.s.opts.Broker; {
	case to == b.Self():
		return m.execute(ctx, x.s, h, body)
	case b.Image().MetadataVersion() < metadata.MetadataV4:
		response, err := x.sendVersion3(ctx, to, h, body)
		result, _ := response.(Result)
		return result, err
	}
	return route.Call(ctx, x.s.opts.Router, m.rpc, to, call[Body]{*h, body}, h.Topic, h.Partitions)
}

// on runs the call on the leader of a partition, and waits for one if necessary. It may be called concurrently.
func (m *method[Body, Result]) on(x *Session, partition int32, maxBytes int, body Body) (result Result, err error) {
	h := x.header
	h.Partitions, h.MaxBytes = []int32{partition}, maxBytes
	err = x.s.opts.Router.RunOn(x.ctx, x.topic.Shard(partition), func(leader ids.BrokerID) (err error) {
		result, err = m.send(x.ctx, x, leader, &h, body)
		return err
	})
	return result, err
}

// withMemory calls attempt with the memory for maxBytes, which it raises until the result fits.
func withMemory[Result any](
	reserve func(bytes int) error, maxBytes *int, attempt func() (Result, error),
) (none Result, _ error) {
	for {
		if err := reserve(*maxBytes); err != nil {
			return none, err
		}
		result, err := attempt()
		if NeededBytes(err) <= *maxBytes {
			return result, err
		}
		*maxBytes = NeededBytes(err)
	}
}

// withOneRecord is like on, for a call that reads one record.
func (m *method[Body, Result]) withOneRecord(x *Session, partition int32, body Body) (Result, error) {
	maxBytes := PageSize(1)
	return withMemory(x.client.Reserve, &maxBytes, func() (Result, error) { return m.on(x, partition, maxBytes, body) })
}

// shorter returns the shorter of two durations, ignoring one that is 0.
func shorter(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return cmp.Or(a, b)
	}
	return min(a, b)
}
