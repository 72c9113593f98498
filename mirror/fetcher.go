package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pace"
)

const (
	// fetchersPerBroker lets one fetcher append while another waits for the source.
	fetchersPerBroker = 2
	maxFetchBytes     = 4 << 20
	minFetchBytes     = 64 << 10
	// fetchTime is how long a response should take on a slow link. Nothing is stored until all of it has arrived.
	fetchTime = 5 * time.Second
	// fetchesPerSecond divides a limited rate into requests, so that caught-up partitions do not wait long for a turn.
	fetchesPerSecond = 4
	// fetchWait is how long the source may wait for new records.
	fetchWait = 500 * time.Millisecond
	// shortWait replaces fetchWait while a partition awaits its followers.
	shortWait = 10 * time.Millisecond
)

var errNoResult = errors.New("the source's response omits the partition")

// fetcher copies partitions that one source broker leads.
type fetcher struct {
	copier   *copier
	endpoint endpoint
	client   *client
	memory   *budget.Budget
	size     pace.Sizer // of a request
	// starved is set if the next lagging partition must go first. Only the first partition with records can exceed the
	// size of a request, so a large batch could otherwise wait forever.
	starved bool
}

func newFetcher(c *copier, s *source, to endpoint, bytesPerSecond int64) (_ *fetcher, err error) {
	f := &fetcher{
		copier: c, endpoint: to, memory: c.opts.Memory.For(budget.Owner{Tenant: c.tenant}),
		size: pace.Sizer{Target: fetchTime, Max: maxFetchBytes},
	}
	if bytesPerSecond > 0 {
		f.size.Max = min(max(bytesPerSecond/fetchesPerSecond, 1), maxFetchBytes)
	}
	maxResponseBytes := int32(min(int64(c.opts.MaxBatchBytes)+maxControlBytes, 1<<30))
	// With the source's clock, a backlog would keep the requests of the other clients from timing out.
	f.client, err = s.connect([]string{to.addr}, new(pace.Clock), kgo.MaxVersions(to.versions()),
		kgo.BrokerMaxReadBytes(maxResponseBytes))
	return f, err
}

// versions returns the highest versions of the requests to e.
func (e endpoint) versions() *kversion.Versions {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), fetchByIDVersion)
	if e.byName {
		versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), fetchByNameVersion)
	}
	return versions
}

// run fetches until ctx is done or the broker leads none of the partitions.
func (f *fetcher) run(ctx context.Context) {
	defer f.client.Close()
	for f.copier.throttle.wait(ctx) == nil {
		claimed, wait, needed := f.copier.claim(f.endpoint)
		if !needed {
			return
		}
		start := time.Now()
		if len(claimed) > 0 && f.fetch(ctx, claimed, wait) > 0 {
			continue
		}
		// A source that responds at once without records must not cause a busy loop.
		_ = await.Sleep(ctx, shortWait-time.Since(start))
	}
}

// fetch makes one request, stores its results and releases the partitions. It returns the bytes of the batches.
func (f *fetcher) fetch(ctx context.Context, claimed []*partition, wait time.Duration) (total int) {
	c := f.copier
	defer c.release(claimed)
	size := f.acquireMemory()
	defer f.memory.Release(size)
	next := f.prioritize(claimed)
	req, offsets := f.newRequest(claimed, int32(size), wait)

	round := fetched{sent: c.opts.Now(), maxBatchBytes: c.opts.MaxBatchBytes, reportMissed: c.reportMissed}
	paused := f.client.clock.Paused()
	resp, err := req.RequestWith(ctx, f.client.SeedBrokers()[0])
	round.received, round.conn = c.opts.Now(), f.client.latest.Load()
	if ctx.Err() != nil {
		return 0
	}
	oversized := err != nil && strings.Contains(err.Error(), "invalid large response size") // kgo has no value for it
	if err != nil {
		err = explain(f.endpoint.addr, err)
	} else {
		err = sourceError(resp.ErrorCode)
	}
	if err != nil {
		for _, p := range claimed {
			if oversized { // fetching each partition by itself shows which one has the batch
				p.alone, p.oversized = true, len(claimed) == 1
			}
			p.route = route{}
			c.finish(p, err)
		}
		return 0
	}

	results, responseBytes := indexResults(resp)
	// Only the time of the transfer counts. Smaller requests would not help with a distant source.
	f.size.Observe(responseBytes, f.client.clock.Paused()-paused)
	excess := max(responseBytes-size, 0) // a batch may be larger than the request
	f.memory.Charge(excess)
	defer f.memory.Release(excess)
	var outOfRange []*partition
	for i, p := range claimed {
		switch r := results[resultKeyOf(p.name, p.route, resp.Version)]; {
		case r == nil:
			c.finish(p, errNoResult)
		case r.ErrorCode == kerr.OffsetOutOfRange.Code:
			outOfRange = append(outOfRange, p)
		case r.ErrorCode != 0:
			p.route = route{}
			c.finish(p, sourceError(r.ErrorCode))
		default:
			round.offset = offsets[i]
			// Only the first partition with records gets a batch whatever its size (KIP-74).
			unlimited := (i == 0 || responseBytes == 0) && resp.ThrottleMillis == 0
			round.mayHide = unlimited && f.client.source.isRedpanda()
			// An idle partition whose last batch the source has compacted is never fetched at its end. It has no new
			// batch at all, and would keep the other partitions out of every request if it stayed alone.
			if end := p.shard.Bounds().End; round.offset >= end || ids.Offset(r.HighWatermark) == end {
				p.alone, p.oversized = false, false
			}
			bytes, err := p.store(ctx, &round, r)
			c.finish(p, err)
			total += bytes
		}
	}
	f.starved = next != nil && !next.served.Equal(round.received)
	f.listBounds(ctx, outOfRange)
	c.throttle.charge(total)
	c.copiedBytes.Add(float64(total))
	return total
}

// acquireMemory charges the buffer of a response to the tenant, and returns its size. When memory is short, the copy
// continues with small requests.
func (f *fetcher) acquireMemory() int64 {
	size := f.size.Size()
	for ; size > minFetchBytes; size /= 2 {
		if f.memory.Available() >= size && f.memory.TryAcquire(size) {
			return size
		}
	}
	f.memory.Charge(size)
	return size
}

// prioritize sorts the partitions of a request, which the source fills in order. Caught-up partitions go first, and the
// others take turns. It returns the lagging partition whose turn it is, or nil.
func (f *fetcher) prioritize(list []*partition) *partition {
	lagging := func(p *partition) int { return max(cmp.Compare(p.sourceEnd, p.shard.Bounds().End), 0) }
	slices.SortFunc(list, func(a, b *partition) int {
		return cmp.Or(cmp.Compare(lagging(a), lagging(b)), a.served.Compare(b.served), a.id.Compare(b.id))
	})
	i := slices.IndexFunc(list, func(p *partition) bool { return lagging(p) > 0 })
	if i < 0 {
		return nil
	}
	next := list[i]
	if f.starved {
		copy(list[1:], list[:i])
		list[0] = next
		next.served = f.copier.opts.Now() // it has had its turn, even if the source has nothing for it
	}
	return next
}

// newRequest returns a read_uncommitted fetch, and the offset of each partition. A read_committed fetch can end before
// the marker of a committed transaction, which would then be open in the copy.
func (f *fetcher) newRequest(list []*partition, size int32, wait time.Duration) (*kmsg.FetchRequest, []ids.Offset) {
	req, offsets, conn := kmsg.NewPtrFetchRequest(), make([]ids.Offset, len(list)), f.client.latest.Load()
	req.ReplicaID, req.SessionEpoch = -1, -1 // a consumer without a fetch session
	req.MinBytes, req.MaxBytes, req.MaxWaitMillis = 1, size, int32(wait.Milliseconds())
	for i, p := range list {
		if i == 0 || p.id.Topic != list[i-1].id.Topic {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: p.name.topic, TopicID: p.route.topicID})
		}
		offsets[i] = p.fetchOffset(conn)
		rp := kmsg.NewFetchRequestTopicPartition()
		rp.Partition, rp.FetchOffset, rp.PartitionMaxBytes = p.name.partition, int64(offsets[i]), size
		rp.CurrentLeaderEpoch = p.route.epoch // a new leader rejects it, which forces a new overlap check
		topic := &req.Topics[len(req.Topics)-1]
		topic.Partitions = append(topic.Partitions, rp)
	}
	return req, offsets
}

// resultKey identifies a partition in a fetch response, which has either topic names or IDs.
type resultKey struct {
	topicPartition
	topicID ids.TopicID
}

func resultKeyOf(name topicPartition, via route, version int16) resultKey {
	if version < fetchByIDVersion {
		return resultKey{topicPartition: name}
	}
	return resultKey{topicPartition{partition: name.partition}, via.topicID}
}

func indexResults(resp *kmsg.FetchResponse) (results map[resultKey]*kmsg.FetchResponseTopicPartition, bytes int64) {
	results = map[resultKey]*kmsg.FetchResponseTopicPartition{}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			r := &t.Partitions[i]
			results[resultKey{topicPartition{t.Topic, r.Partition}, t.TopicID}] = r
			bytes += int64(len(r.RecordBatches))
		}
	}
	return results, bytes
}

// listBounds asks for the offsets of partitions whose fetch was out of range, because that error does not carry them.
func (f *fetcher) listBounds(ctx context.Context, list []*partition) {
	if len(list) == 0 {
		return
	}
	names := make([]topicPartition, len(list))
	for i, p := range list {
		names[i] = p.name
	}
	starts, startErr := listOffsets(ctx, f.client.SeedBrokers()[0], earliestOffset, names)
	ends, endErr := listOffsets(ctx, f.client.SeedBrokers()[0], latestOffset, names)
	for _, p := range list {
		start, hasStart := starts[p.name]
		end, hasEnd := ends[p.name]
		if hasStart && hasEnd {
			f.copier.finish(p, p.outOfRange(start, end))
		} else {
			f.copier.finish(p, explain(f.endpoint.addr, cmp.Or(startErr, endErr, errNoResult)))
		}
	}
}
