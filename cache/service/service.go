package service

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Caches serves the caches of the whole cluster. Its Store has the shards that this node leads. It is safe for
// concurrent use.
type Caches struct {
	*cache.Store
	broker *broker.Broker
	router *route.Router
}

// New returns the service, and registers it with b's projection host and with r. It takes the fields Host, Owner,
// DiskFull and Quotas of opts from b.
func New(b *broker.Broker, r *route.Router, opts cache.StoreOptions) *Caches {
	opts.Host, opts.DiskFull, opts.Quotas = b.Projections(), b.Health().DiskFull, b.Quotas().Accounts()
	opts.Owner = func(id ids.TopicID) budget.Owner {
		c := b.Image().CacheByID(id)
		if c == nil {
			return budget.Owner{} // deleted meanwhile
		}
		return budget.Owner{Tenant: c.Tenant, User: c.Owner}
	}
	s := &Caches{Store: cache.NewStore(opts), broker: b, router: r}
	executeMethod.Handle(r, s.serve)
	return s
}

// Call is a request for a cache of the client's tenant, and its outcome.
type Call struct {
	cache.Call
	Namespace, Name string
	Topic           *metadata.Topic // stores the cache; see broker.Broker.Admin().CacheTopic
	Shard           int32           // for a scan
}

// Authorize reports whether g allows r on a cache. If not, it also returns a permission that is missing.
func Authorize(g *auth.Grants, tenant, namespace, name string, r *cache.Request) (missing auth.Action, ok bool) {
	switch {
	case r.Op == cache.Transaction && len(r.Steps) > 0:
		for i := range r.Steps {
			if missing, ok = Authorize(g, tenant, namespace, name, &r.Steps[i]); !ok {
				break
			}
		}
		return missing, ok
	case r.Op.IsScan():
		return auth.CacheRead, g.AllowedCachePrefix(auth.CacheRead, tenant, namespace, name, r.Key)
	case r.IsRead():
		return auth.CacheRead, g.AllowedCacheKey(auth.CacheRead, tenant, namespace, name, r.Key)
	case (r.Op == cache.CounterAdd || r.Op == cache.CounterAddUpTo) &&
		!g.AllowedCacheKey(auth.CacheRead, tenant, namespace, name, r.Key):
		// The response has the sum. A program would take any substitute for the real one, and reuse an ID or pass a limit.
		return auth.CacheRead, false
	default:
		return auth.CacheWrite, g.AllowedCacheKey(auth.CacheWrite, tenant, namespace, name, r.Key)
	}
}

// Redact removes the stored data from res, the result of a write r, for each key that g may not read. The key's
// existence, version and TTL stay, because conditional writes depend on them. It reports whether it has redacted res
// itself, as opposed to the steps of a transaction.
func Redact(g *auth.Grants, tenant, namespace, name string, r *cache.Request, res *cache.Result) (redacted bool) {
	for i := range min(len(r.Steps), len(res.Steps)) {
		Redact(g, tenant, namespace, name, &r.Steps[i], &res.Steps[i])
	}
	if !r.Op.WriteReturnsData() || g.AllowedCacheKey(auth.CacheRead, tenant, namespace, name, r.Key) {
		return false
	}
	res.Counter = 0
	if res.Value != nil {
		res.Value = []byte{} // nil would mean that the key did not exist
	}
	return true
}

var (
	errNoShard    = errcode.New(errcode.InvalidRequest, "the cache has no such shard")
	errCrossShard = errcode.New(errcode.InvalidRequest,
		"the keys of a transaction must be in one shard: give them the same {tag}, in a cache with hash-tag routing")
)

// partitionOf returns the shard of t that executes r. A scan names its shard.
func partitionOf(t *metadata.Topic, r *cache.Request, named int32) (int32, error) {
	switch {
	case r.Op.IsScan() && (named < 0 || int(named) >= len(t.Partitions)):
		return 0, errNoShard
	case r.Op.IsScan():
		return named, nil
	case len(r.Steps) == 0:
		return broker.Route(t, []byte(r.Key), true), nil
	}
	partition := broker.Route(t, []byte(r.Steps[0].Key), true)
	for i := range r.Steps {
		if broker.Route(t, []byte(r.Steps[i].Key), true) != partition {
			return 0, errCrossShard
		}
	}
	return partition, nil
}

// Do executes the calls that are not Done, at most route.MaxBatch, which the caller must have authorized. Calls for one
// key take effect in order. Those for one shard share appends, read barriers and one request to another node.
// Transactions and scans are not ordered with the other calls.
//
// A call whose value exceeds its MaxBytes is not Done afterwards, nor are later calls for its key. The caller passes
// them to Do again. A single call is Done unless its Result has NeedBytes.
//
// The results are redacted for client; see Redact.
func (s *Caches) Do(ctx context.Context, client *auth.Identity, calls ...*Call) {
	s.do(ctx, client, calls)
	// The results of this node's own shards have not been redacted yet. Repeating it for the others changes nothing.
	for _, c := range calls {
		Redact(client.Grants, client.Tenant, c.Namespace, c.Name, &c.Request, &c.Result)
	}
}

func (s *Caches) do(ctx context.Context, client *auth.Identity, calls []*Call) {
	var batches []*batch
	for _, c := range calls {
		if c.Done {
			continue
		}
		partition, err := partitionOf(c.Topic, &c.Request, c.Shard)
		if err != nil {
			c.Done, c.Err = true, err
			continue
		}
		shard := c.Topic.Shard(partition)
		i := slices.IndexFunc(batches, func(b *batch) bool { return b.shard == shard })
		if i < 0 {
			i, batches = len(batches), append(batches, &batch{
				s: s, namespace: c.Namespace, name: c.Name, topic: c.Topic, shard: shard,
			})
		}
		c.Result, batches[i].calls = cache.Result{}, append(batches[i].calls, &c.Call)
	}
	if len(batches) == 1 {
		batches[0].run(ctx, client)
		return
	}
	// Most calls for a local shard complete in a burst, which needs no goroutine.
	var bursts, running sync.WaitGroup
	local := batches[:0]
	for _, b := range batches {
		if _, err := s.broker.Term(b.shard); err != nil {
			running.Go(func() { b.run(ctx, client) })
			continue
		}
		local = append(local, b)
		b.startBurst(&bursts)
	}
	bursts.Wait()
	for _, b := range local {
		b.convertTimeouts()
		_ = b.removeDone() // run repeats the misrouted calls
		if len(b.calls) > 0 {
			running.Go(func() { b.run(ctx, client) })
		}
	}
	running.Wait()
}

// DoLocally executes r, which the caller must have authorized, on a shard of t that this node leads. It does not wait
// for a leader: after an error for which route.Misrouted is true, the caller may repeat it. The caller must
// pass the result to Redact.
func (s *Caches) DoLocally(
	ctx context.Context, t *metadata.Topic, partition int32, r cache.Request,
) (cache.Result, error) {
	if routed, err := partitionOf(t, &r, partition); err != nil || routed != partition {
		return cache.Result{}, route.ErrMalformed
	}
	c := &cache.Call{Request: r}
	(&batch{s: s, topic: t, shard: t.Shard(partition), calls: []*cache.Call{c}}).execute(ctx)
	if repeatable(c) && !route.Misrouted(c.Err) {
		c.Err = route.ErrStaleRoute // a read has no unknown outcome
	}
	return c.Result, c.Err
}

// batch holds the unfinished calls for one shard, in order.
type batch struct {
	s               *Caches
	namespace, name string
	topic           *metadata.Topic
	shard           ids.ShardID
	calls           []*cache.Call
}

// run executes the calls on the shard's leader.
func (b *batch) run(ctx context.Context, client *auth.Identity) {
	err := b.s.router.Run(ctx, b.shard, func(to *errcode.NotLeaderError) error {
		if to == nil {
			b.execute(ctx)
		} else {
			b.forward(ctx, client, to)
		}
		return b.removeDone()
	})
	if err != nil {
		b.fail(err)
	}
}

func (b *batch) fail(err error) {
	for _, c := range b.calls {
		if !c.Done {
			c.Done, c.Result, c.Err = true, cache.Result{}, err
		}
	}
}

// repeatable reports whether c has failed without an effect, and may succeed on the shard's next leader.
func repeatable(c *cache.Call) bool {
	return c.Err != nil && (route.Misrouted(c.Err) || c.IsRead() && route.Unconfirmed(c.Err))
}

// removeDone removes the calls that have their final outcome. If a call is to be repeated, it returns the reason.
func (b *batch) removeDone() (misrouted error) {
	for i, c := range b.calls {
		if c.Err == nil || !b.s.router.Clustered() {
			continue
		}
		if repeatable(c) && !route.Misrouted(c.Err) {
			c.Err = route.ErrLeaderUnreachable // a read has no unknown outcome
		}
		// After a later write to its key that may have been applied, a repeated call would take effect out of order.
		overtakes := func(later *cache.Call) bool {
			return later.Key == c.Key && later.Done && !later.IsRead() && !repeatable(later)
		}
		if repeatable(c) && !slices.ContainsFunc(b.calls[i+1:], overtakes) {
			misrouted, *c = c.Err, cache.Call{Request: c.Request}
		}
		c.Err = route.WithoutRedirect(c.Err)
	}
	b.calls = slices.DeleteFunc(b.calls, func(c *cache.Call) bool { return c.Done })
	return misrouted
}

func (b *batch) startBurst(pending *sync.WaitGroup) {
	if table, err := b.s.Table(b.shard, b.topic.Durable); err == nil {
		table.StartBurst(b.calls, pending)
	}
}

// execute runs the calls on this node. Those that a burst skips wait for the disk, with a goroutine for each key.
func (b *batch) execute(ctx context.Context) {
	defer b.convertTimeouts()
	if len(b.calls) == 1 {
		b.executeInOrder(ctx, b.calls)
		return
	}
	var pending sync.WaitGroup
	b.startBurst(&pending)
	pending.Wait()
	byKey := map[string][]*cache.Call{}
	for _, c := range b.calls {
		if !c.Done || repeatable(c) {
			byKey[c.Key] = append(byKey[c.Key], c)
		}
	}
	for _, calls := range byKey {
		pending.Go(func() { b.executeInOrder(ctx, calls) })
	}
	pending.Wait()
}

// executeInOrder stops at a call that will be executed again, because the later ones must not overtake it.
func (b *batch) executeInOrder(ctx context.Context, calls []*cache.Call) {
	for _, c := range calls {
		if !c.Done && c.Result.NeedBytes == 0 {
			table, err := b.s.Table(b.shard, b.topic.Durable)
			if err == nil {
				c.Result, err = table.Do(ctx, c.Request)
			}
			c.Done, c.Err = c.Result.NeedBytes == 0, err
		}
		if !c.Done || repeatable(c) {
			return
		}
	}
}

// convertTimeouts gives the commit timeouts of this node their own code if the cache requires a quorum.
func (b *batch) convertTimeouts() {
	for _, c := range b.calls {
		if b.topic.Consistency == metadata.ConsistencyQuorum && errcode.Of(c.Err) == errcode.Unacknowledged {
			c.Err = broker.ErrQuorumTimeout
		}
	}
}

var executeMethod = route.NewMethod[request, outcome]("Caches.Execute")

// request is a forwarded batch.
type request struct {
	Namespace, Name string
	Calls           []forwardedCall
}

// forwardedCall and outcome hold the steps of a transaction apart, because messages between nodes are not recursive.
type forwardedCall struct {
	Call  cache.Request
	Steps []cache.Request
}

type outcome struct {
	Done   bool
	Err    error
	Result cache.Result
	Steps  []cache.Result
}

func (f *forwardedCall) request() cache.Request {
	r := f.Call
	r.Steps = f.Steps
	return r
}

// Size implements route.Batch.
func (r request) Size() (requests int, bytes int64) {
	for i := range r.Calls {
		call := r.Calls[i].request()
		bytes += int64(call.Bytes())
	}
	return len(r.Calls), bytes
}

func (b *batch) forward(ctx context.Context, client *auth.Identity, to *errcode.NotLeaderError) {
	req := request{b.namespace, b.name, make([]forwardedCall, len(b.calls))}
	for i, c := range b.calls {
		req.Calls[i] = forwardedCall{c.Request, c.Steps}
	}
	outcomes, err := executeMethod.Forward(ctx, b.s.router, client, b.shard, to, req)
	if err != nil {
		b.fail(err)
		return
	}
	for i, c := range b.calls {
		c.Done, c.Err, c.Result = outcomes[i].Done, outcomes[i].Err, outcomes[i].Result
		c.Result.Steps = outcomes[i].Steps
	}
}

// serve executes a batch that another node has forwarded.
func (s *Caches) serve(
	ctx context.Context, client *auth.Identity, topic *metadata.Topic, partition int32, req request,
) ([]outcome, error) {
	b, calls := &batch{s: s, topic: topic, shard: topic.Shard(partition)}, make([]cache.Call, len(req.Calls))
	named := s.broker.Image().Cache(client.Tenant, req.Namespace, req.Name)
	for i := range calls {
		c := &calls[i]
		c.Request = req.Calls[i].request()
		_, allowed := Authorize(client.Grants, client.Tenant, req.Namespace, req.Name, &c.Request)
		switch routed, err := partitionOf(topic, &c.Request, partition); {
		case !allowed:
			c.Done, c.Err = true, route.ErrForbidden
		case named == nil || named.ID != topic.ID: // the permission is for the name, so the name must lead to this topic
			return nil, route.ErrStaleRoute
		case err != nil || routed != partition:
			return nil, route.ErrMalformed
		default:
			b.calls = append(b.calls, c)
		}
	}
	if len(b.calls) > 0 {
		if _, err := s.broker.Leaders().AwaitShard(ctx, b.shard, time.Time{}); err != nil {
			return nil, err
		}
		b.execute(ctx)
	}
	if ctx.Err() != nil {
		return nil, broker.ErrUnacknowledged // the errors of the calls may only reflect the cancellation
	}
	outcomes := make([]outcome, len(calls))
	for i := range calls {
		c := &calls[i]
		// A broker may obtain no more than its client.
		Redact(client.Grants, client.Tenant, req.Namespace, req.Name, &c.Request, &c.Result)
		outcomes[i] = outcome{c.Done, c.Err, c.Result, c.Result.Steps}
	}
	return outcomes, nil
}

// MeasureUsage adds the size of the cache shards that this node leads to the tenants in report. It omits the shards
// that are still loading.
func (s *Caches) MeasureUsage(report metadata.UsageReport) {
	for tenant, usage := range report {
		for c := range s.broker.Image().CachesIn(metadata.Scope{Tenant: tenant}) {
			for i := range c.Shards {
				usage.Add(c.Namespace, metadata.Usage{CacheBytes: s.SizeBytes(ids.ShardID{Topic: c.ID, Partition: i})})
			}
		}
	}
}
