package httpproto

import (
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache"
	caches "github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/queue/service"
)

type opKind uint8

// The values appear in requests between nodes. The gaps are the kinds in version3.go.
const (
	opPublish     opKind = 1
	opAwaitRecord opKind = 3
	opCache       opKind = 10
	opOffsets     opKind = 11

	opAdmit           opKind = 14 // the first step of a write that needs several record batches
	opPublishAdmitted opKind = 15 // its second step

	opPutSchedule    opKind = 21
	opDeleteSchedule opKind = 22
	opGetSchedule    opKind = 23
	opListSchedules  opKind = 24

	opFindIDs opKind = 25 // returns the outcomes of the IDs that are stored, and stores nothing
	opRead    opKind = 26 // from metadata version 4 on

	opControlSchedule opKind = 27 // likewise
)

func (k opKind) publishes() bool {
	return k == opPublish || k == opAdmit || k == opPublishAdmitted || k == opFindIDs
}

// operation is the part of a request that one leader runs. Each kind uses only some of the fields.
type operation struct {
	Kind            opKind
	Namespace, Name string // of the topic or the cache
	Topic           ids.TopicID
	Partitions      []int32 // several only in version3.go
	// MaxBytes limits the records or the value in the result; see result.NeedBytes.
	MaxBytes int

	Batch        []byte
	PayloadBytes int
	// These are as in broker.Publication.
	IDs            []broker.RecordID
	KeepTimestamps bool
	PlacedAmong    int32 // 0 before metadata version 4

	Offset ids.Offset // or one of the negative offsets of a read
	TimeMs int64
	Limit  int // records or jobs
	// History is the token that the records below the Offset of an opRead must match, or empty.
	History string

	// Only version3.go uses these. An operation is for a queue if it has a Queue.
	Queue, Worker   string
	Duration        time.Duration
	Deliveries      []service.Delivery
	ReadsKafkaGroup bool
	Error           string
	State           string

	Call cache.Request

	// Schedule has only a name, except for an opPutSchedule. The node that authorizes that sets AuthorAccess; see
	// schedule.Author.
	Schedule       *schedule.Definition
	AuthorAccess   string
	ScheduleAction schedule.Action // of an opControlSchedule
}

type result struct {
	// NeedBytes is set if nothing was done, because the first record, its batch or the value exceeds operation.MaxBytes.
	NeedBytes   int
	Offset, End ids.Offset       // of the first published record or the next one to read; the end of the readable records
	TimestampMs int64            // of the published records
	Jobs        []service.Job    // the records of a read
	Records     [][]byte         // each is a JSON object, such as a schedule
	Duration    time.Duration    // only for version3.go
	Outcomes    []service.Result // likewise
	Cache       cache.Result
	// History is a token that covers the records below the Offset of a read. It is empty if the leader has none.
	History string
	// Diverged means that nothing was read, because the log differs from operation.History from Offset on.
	Diverged bool
	// Published has one element for each of operation.IDs.
	Published []broker.RecordOutcome

	NextSchedule string // where the next page of an opListSchedules starts
	Existed      bool   // for an opDeleteSchedule
}

// request is an operation with its client.
type request struct {
	Tenant      string
	Incarnation uint64
	Principal   string
	// Credential is set only by a node that the leader does not trust. A leader could reuse it.
	Credential metadata.ClientCredential
	Operation  operation
}

func (r *request) caller() *broker.Caller {
	return &broker.Caller{Tenant: r.Tenant, Incarnation: r.Incarnation, Principal: r.Principal, Source: broker.SourceHTTP}
}

var (
	executeMethod = rpc.NewMethod[request, result]("HTTP.Execute", rpc.Forwarding)
	waitMethod    = rpc.NewMethod[request, result]("HTTP.Wait", rpc.Waits)
)

// authorize checks that client may run op. HTTP clients sign in as Kafka clients do, so their ACLs apply in addition to
// their permissions. It sets op.AuthorAccess.
func (s *Server) authorize(client *auth.Identity, op *operation) error {
	g, object := client.Grants, auth.Object{
		Kind: auth.StreamObject, Tenant: client.Tenant, Namespace: op.Namespace, Name: op.Name,
	}
	var action auth.Action
	var allowed bool
	switch op.Kind {
	case opPublish, opAdmit, opPublishAdmitted, opFindIDs, opPutSchedule, opDeleteSchedule, opControlSchedule:
		action, allowed = auth.StreamPublish, g.AllowedTopic(auth.KafkaWrite, op.Namespace, op.Name)
	case opRead, opAwaitRecord, opOffsets, opGetSchedule, opListSchedules:
		action, allowed = auth.StreamSubscribe, g.AllowedTopic(auth.KafkaRead, op.Namespace, op.Name)
	case opCache:
		object.Kind = auth.CacheObject
		if op.Call.Op == cache.CounterAdd { // this protocol can omit the sum; see operation.redact
			action = auth.CacheWrite
			allowed = g.AllowedCacheKey(action, client.Tenant, op.Namespace, op.Name, op.Call.Key)
		} else {
			action, allowed = caches.Authorize(g, client.Tenant, op.Namespace, op.Name, &op.Call)
		}
	default:
		return route.ErrMalformed
	}
	if op.Kind == opPutSchedule {
		op.AuthorAccess = access.ScheduleAuthor(s.opts.Broker.Image(), client, op.Namespace, op.Name)
	}
	if allowed {
		return nil
	}
	s.opts.Audit.Denied(actorOf(client), action.String(), object.String())
	text := fmt.Sprintf("requires the permission %s on %.512s, and no ACL that denies it", action, object)
	if note := g.Note(); note != "" {
		text += "; " + note
	}
	return errcode.New(errcode.UnauthorizedTopic, "the request "+text)
}

func (c *call) requestFor(op *operation) request {
	return request{
		Tenant: c.client.Tenant, Incarnation: c.client.Incarnation, Principal: c.client.Principal,
		Credential: c.s.opts.Router.Credential(c.credential), Operation: *op,
	}
}

// run runs op on the leader of a partition, and waits for one if necessary. It may be called concurrently.
func (c *call) run(partition int32, op operation) (res result, err error) {
	op.Partitions = []int32{partition}
	req := c.requestFor(&op)
	shard := ids.ShardID{Topic: op.Topic, Partition: partition}
	err = c.s.opts.Router.RunOn(c.ctx, shard, func(leader ids.BrokerID) (err error) {
		res, err = c.s.send(c.ctx, executeMethod, leader, &req)
		return err
	})
	return res, err
}

// withMemory calls attempt with the memory for op.MaxBytes, which it raises until the result fits.
func (c *call) withMemory(op *operation, attempt func() (result, error)) (result, error) {
	for {
		if err := c.Reserve(op.MaxBytes); err != nil {
			return result{}, err
		}
		res, err := attempt()
		if err != nil || res.NeedBytes <= op.MaxBytes {
			return res, err
		}
		op.MaxBytes = res.NeedBytes
	}
}

// send makes one attempt to run req on a broker. It was not applied if route.Misrouted is true for the error.
func (s *Server) send(
	ctx context.Context, m *rpc.Method[request, result], to ids.BrokerID, req *request,
) (result, error) {
	if to == s.opts.Broker.Self() {
		return s.execute(ctx, req)
	}
	if req.Operation.Kind == opRead && s.opts.Broker.Image().MetadataVersion() < metadata.MetadataV4 {
		return s.readVersion3(ctx, to, *req)
	}
	return route.Call(ctx, s.opts.Router, m, to, *req, req.Operation.Topic, req.Operation.Partitions)
}

// serveOperation runs an operation that another node has forwarded.
func (s *Server) serveOperation(ctx context.Context, from ids.NodeID, req request) (result, error) {
	if req.Operation.Queue != "" || req.Operation.Kind == opReadJSON {
		return s.serveVersion3(ctx, from, req)
	}
	client, err := s.opts.Router.Identify(ctx, req.Tenant, req.Credential)
	if err != nil {
		return result{}, err
	}
	if client != nil {
		if err := s.authorize(client, &req.Operation); err != nil {
			return result{}, err
		}
		req.Incarnation, req.Principal = client.Incarnation, client.Principal
	}
	// The sender has admitted the request within its own budget.
	op := &req.Operation
	bytes := int64(len(op.Batch) + len(op.Call.Value) + min(op.MaxBytes, service.MaxRecordBytes))
	s.opts.Memory.Charge(bytes)
	defer s.opts.Memory.Release(bytes)
	res, err := s.execute(ctx, &req)
	if client != nil {
		req.Operation.redact(client, &res) // a broker may obtain no more than its client
	}
	return res, err
}

// redact removes the cache data that client may not read from res, and reports whether it did.
func (op *operation) redact(client *auth.Identity, res *result) bool {
	return caches.Redact(client.Grants, client.Tenant, op.Namespace, op.Name, &op.Call, &res.Cache)
}

// execute runs an authorized operation on this node.
func (s *Server) execute(ctx context.Context, req *request) (result, error) {
	op := &req.Operation
	t, err := s.resolve(req)
	if err != nil {
		return result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.opts.Router.Timeout())
	defer cancel()
	shard, err := s.opts.Router.LeaderShard(ctx, t, op.Partitions[0])
	if err != nil {
		return result{}, err
	}
	switch op.Kind {
	case opAdmit:
		return result{}, shard.CheckAdmission(req.caller())
	case opPublish, opPublishAdmitted, opFindIDs:
		offset, timestampMs, outcomes, err := s.opts.Router.PublishLocally(ctx, req.caller(), shard, op.Batch,
			op.PayloadBytes, route.PublishRules{
				RequireInSync: true, Admitted: op.Kind == opPublishAdmitted, KeepTimestamps: op.KeepTimestamps, IDs: op.IDs,
				FindOnly: op.Kind == opFindIDs, PlacedAmong: op.placedAmong(t),
			})
		return result{Offset: offset, TimestampMs: timestampMs, Published: outcomes}, err
	case opRead:
		return s.read(ctx, op, shard)
	case opAwaitRecord:
		return result{}, awaitRecord(ctx, shard, op.Offset)
	case opCache:
		call := op.Call
		call.MaxBytes = op.MaxBytes
		res, err := s.opts.Caches.DoLocally(ctx, t, op.Partitions[0], call)
		return result{Cache: res, NeedBytes: res.NeedBytes}, err
	case opOffsets:
		return offsetsOf(shard), nil
	case opPutSchedule, opDeleteSchedule, opGetSchedule, opListSchedules, opControlSchedule:
		return s.onSchedules(ctx, req, t)
	default:
		return result{}, route.ErrMalformed
	}
}

// placedAmong returns the value for broker.Publication.PlacedAmong.
func (op *operation) placedAmong(t *metadata.Topic) int32 {
	switch {
	case op.PlacedAmong != 0:
		return op.PlacedAmong
	case len(t.Growths) > 0:
		return t.Growths[0].FirstCount // the sender has seen neither metadata version 4 nor the growths since then
	default:
		return int32(len(t.Partitions))
	}
}

// resolve returns the topic of an operation. The permission is for a name, so that name must lead to the topic.
func (s *Server) resolve(req *request) (*metadata.Topic, error) {
	op, image := &req.Operation, s.opts.Broker.Image()
	var t *metadata.Topic
	if op.Kind == opCache {
		if c := image.Cache(req.Tenant, op.Namespace, op.Name); c != nil {
			t = image.TopicByID(c.ID)
		}
	} else if t = image.Topic(req.Tenant, op.Namespace, op.Name); t != nil &&
		(t.Internal || !t.Durable && !op.Kind.publishes()) {
		return nil, route.ErrMalformed
	}
	if t == nil || t.ID != op.Topic || !image.HasTenant(req.Tenant, req.Incarnation) {
		return nil, route.ErrStaleRoute
	}
	if len(op.Partitions) != 1 || op.MaxBytes < 0 || op.Limit < 0 {
		return nil, route.ErrMalformed
	}
	if p := op.Partitions[0]; p < 0 || int(p) >= len(t.Partitions) {
		return nil, route.ErrStaleRoute
	}
	return t, nil
}
