package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/logpos"
)

// consumer holds the state of one consume command.
type consumer struct {
	app     *app
	flags   *recordio.Printer
	client  *kafka.Client
	monitor *recordio.ConnMonitor
	topic   string
	member  membership

	ends    map[int32]int64 // with --exit, the end offset of each unfinished partition
	next    map[int32]int64 // next offset to read, by partition
	leaders map[int32]int32 // leader broker ID, by partition

	lastRecordTime time.Time     // on app.Clock: when records last arrived, or when reading started
	fetchBaseline  map[int32]int // fetch counts per broker at the last record or error
	lastFetchErr   error         // latest transient fetch error since lastRecordTime
	// disrupted is set after a fetch error or a leader change. The client may then leave a partition out of its
	// fetches for a while, so empty responses prove nothing.
	disrupted bool
	// skipped is set if records arrived after markProgress. The client does not deliver those that were aborted.
	skipped atomic.Bool
}

// NewReader implements recordio.Protocol.
func (Protocol) NewReader(ctx context.Context, t recordio.Target, f *recordio.Printer) (recordio.Reader, error) {
	r := &consumer{
		app: &app{t.App}, flags: f, topic: t.Name.Topic(), monitor: t.Monitor,
		ends: map[int32]int64{}, next: map[int32]int64{}, leaders: map[int32]int32{},
	}
	return r, r.start(ctx, f.From)
}

func (r *consumer) Close() { r.client.CloseAllowingRebalance() }

// OnFetchBatchRead implements kgo.HookFetchBatchRead.
func (r *consumer) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	if m.NumRecords > 0 {
		r.skipped.Store(true)
	}
}

// start resolves the start offsets and creates the consuming client.
func (r *consumer) start(ctx context.Context, from logpos.Position) error {
	setup, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	// The consuming client needs its offsets at construction, so a separate client looks them up.
	metadataClient, err := r.app.connect(setup)
	if err != nil {
		return err
	}
	defer metadataClient.Close()
	offsets, err := r.plan(setup, metadataClient, from)
	if err != nil {
		return err
	}
	isolation := kgo.ReadUncommitted()
	if r.flags.Isolation == recordio.ReadCommitted {
		isolation = kgo.ReadCommitted()
	}
	opts := []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{r.topic: offsets})}
	if r.flags.Group != "" && !r.done() {
		opts = r.groupOptions()
	}
	r.client, err = r.app.connect(setup, append(opts, kgo.KeepControlRecords(), kgo.KeepRetryableFetchErrors(),
		kgo.FetchMaxWait(recordio.PollInterval(r.app.Timeout)), kgo.FetchIsolationLevel(isolation),
		kgo.WithHooks(r.monitor, r, newFetchSizer(&r.app.Clock)))...)
	return err
}

// plan returns the start offset of each partition to read, and stores the end offsets and leaders in r.
func (r *consumer) plan(ctx context.Context, c *kafka.Client, from logpos.Position) (map[int32]kgo.Offset, error) {
	details, err := lookupTopics(ctx, c, []string{r.topic})
	if err != nil {
		return nil, err
	}
	ranges, err := selectRanges(ctx, c, details[r.topic], r.flags.Partitions)
	if err != nil {
		return nil, err
	}
	r.stopAtOpenTransactions(ctx, c, ranges)
	starts, err := c.ResolvePosition(ctx, from, r.topic, ranges)
	if err != nil {
		return nil, err
	}
	if r.flags.Group != "" {
		if err := r.resumeFromCommitted(ctx, c, starts, ranges); err != nil {
			return nil, err
		}
	}
	offsets := map[int32]kgo.Offset{}
	for p, at := range starts {
		end := ranges[kafka.Partition{Topic: r.topic, Index: p}].End
		if r.flags.Exit && at >= end {
			continue // already at the end
		}
		offsets[p] = kgo.NewOffset().At(at)
		r.next[p], r.ends[p] = at, end
		r.leaders[p] = details[r.topic].Partitions[p].Leader
	}
	return offsets, nil
}

// stopAtOpenTransactions lowers the end of each range to its last stable offset, if only committed records are read. If
// that offset is unavailable, checkIdle finds the end instead.
func (r *consumer) stopAtOpenTransactions(
	ctx context.Context, c *kafka.Client, ranges map[kafka.Partition]kafka.LogRange,
) {
	if r.flags.Isolation != recordio.ReadCommitted {
		return
	}
	stable, _ := c.Admin.ListCommittedOffsets(ctx, r.topic)
	for key, s := range ranges {
		if o, ok := stable.Lookup(key.Topic, key.Index); ok && o.Err == nil && 0 <= o.Offset && o.Offset < s.End {
			r.app.Infof("partition %d has an open transaction at offset %d: see felixctl txn list", key.Index, o.Offset)
			s.End = o.Offset
			ranges[key] = s
		}
	}
}

// Run polls and prints records until --count or --exit is satisfied, ctx is canceled or a fatal error occurs.
func (r *consumer) Run(ctx context.Context) error {
	r.markProgress()
	for !r.done() {
		fetches := r.poll(ctx)
		// Print the records first, because they precede any error in the same response.
		if err := r.printAll(ctx, fetches); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := r.handleFetchErrors(ctx, fetches); err != nil {
			return err
		}
		r.client.AllowRebalance()
		if r.flags.Exit && r.flags.Group != "" {
			r.followAssignment()
		}
		if r.flags.Exit && !r.done() {
			if err := r.checkIdle(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *consumer) poll(ctx context.Context) kgo.Fetches {
	wait, cancel := context.WithTimeout(ctx, recordio.PollInterval(r.app.Timeout))
	defer cancel()
	return r.client.PollFetches(wait)
}

func (r *consumer) printAll(ctx context.Context, fetches kgo.Fetches) error {
	var consumed []*kgo.Record // includes transaction markers, so that the group's lag reaches zero
	for it := fetches.RecordIter(); !it.Done() && !r.done(); {
		rec := it.Next()
		r.next[rec.Partition] = rec.Offset + 1
		if r.flags.Group != "" && r.inRange(rec) {
			consumed = append(consumed, rec)
		}
		if !r.inRange(rec) || rec.Attrs.IsControl() {
			continue
		}
		if err := r.flags.Print(rec); err != nil {
			return err
		}
	}
	if err := r.flags.Out.Flush(); err != nil {
		return err
	}
	if err := r.commit(ctx, consumed); err != nil {
		if r.flags.Exit || r.flags.Count > 0 {
			return err
		}
		r.app.Warnf("%v: the group may receive these records again", err)
	}
	if fetches.NumRecords() > 0 {
		r.markProgress() // after the flush, so that slow output does not count toward --timeout
	}
	for p, end := range r.ends {
		if r.flags.Exit && r.next[p] >= end {
			delete(r.ends, p)
		}
	}
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		// New records in a finished partition would count as progress, and keep --exit waiting for one that fails.
		if _, unfinished := r.ends[p.Partition]; r.flags.Exit && !unfinished && len(p.Records) > 0 {
			r.client.PauseFetchPartitions(map[string][]int32{r.topic: {p.Partition}})
		}
	})
	return nil
}

// markProgress restarts the idle timeout and the count of empty fetches.
func (r *consumer) markProgress() {
	r.skipped.Store(false)
	r.lastRecordTime, r.fetchBaseline, r.lastFetchErr = r.app.Clock.Now(), r.monitor.FetchCounts(), nil
}

// handleFetchErrors returns the first fatal error in fetches. For transient errors it warns once and backs off.
func (r *consumer) handleFetchErrors(ctx context.Context, fetches kgo.Fetches) error {
	var transientErr error
	for _, e := range fetches.Errors() {
		if e.Topic == "" && errors.Is(e.Err, context.DeadlineExceeded) {
			continue // the poll timed out
		}
		where := fmt.Sprintf("read %s partition %d at offset %d", r.topic, e.Partition, r.next[e.Partition])
		if _, ok := errors.AsType[*kgo.ErrGroupSession](e.Err); ok {
			where = "consume as group " + r.flags.Group
		} else if _, unfinished := r.ends[e.Partition]; r.flags.Exit && !unfinished {
			continue // this partition is finished
		}
		if !isTransient(e.Err) {
			return kafka.Wrap(where, e.Err, "")
		}
		hint := ""
		if errors.Is(e.Err, kerr.KafkaStorageError) {
			hint = "a disk or the object store has failed; see felixctl cluster status"
		}
		transientErr = kafka.Wrap(where, e.Err, hint)
	}
	if transientErr == nil {
		return nil
	}
	if r.lastFetchErr == nil && !errors.Is(transientErr, context.Canceled) {
		if _, connErr := r.monitor.Unreachable(); connErr == nil { // the monitor reports outages itself
			r.app.Warnf("%v: retrying", transientErr)
		}
	}
	r.lastFetchErr, r.fetchBaseline, r.disrupted = transientErr, r.monitor.FetchCounts(), true
	// With KeepRetryableFetchErrors the client retries immediately, so back off here.
	backoff := time.NewTimer(recordio.PollInterval(r.app.Timeout))
	defer backoff.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-backoff.C:
		return nil
	}
}

// isTransient reports whether a fetch error is worth retrying. Corruption is treated as permanent.
func isTransient(err error) bool {
	if errors.Is(err, kerr.CorruptMessage) {
		return false
	}
	if _, ok := errors.AsType[*kgo.ErrGroupSession](err); ok {
		// The client rejoins after an outage or an expired session.
		expired := errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration)
		if expired || cli.ExitStatusOf(err) == cli.ExitUnreachable {
			return true
		}
	}
	return kerr.IsRetriable(err) || kgo.IsRetryableBrokerErr(err) || errors.Is(err, context.DeadlineExceeded)
}

// checkIdle decides whether "consume --exit" should stop when no records arrive. It finishes the partitions if the
// brokers have no more records, and fails after --timeout without progress. A timeout is never treated as the end of
// the topic.
func (r *consumer) checkIdle(ctx context.Context) error {
	for p := range r.ends {
		if leader, _, err := r.client.PartitionLeader(r.topic, p); err == nil && leader >= 0 && leader != r.leaders[p] {
			r.leaders[p], r.disrupted = leader, true
		}
	}
	drained := r.drained()
	if r.skipped.Load() {
		r.markProgress()
	} else if !r.disrupted && drained {
		return r.verifyEndOffsets(ctx)
	}
	if r.app.Clock.Now().Sub(r.lastRecordTime) < r.app.Timeout {
		return nil
	}
	var unread []string
	for _, p := range slices.Sorted(maps.Keys(r.ends)) {
		unread = append(unread, fmt.Sprintf("partition %d at offset %d of %d", p, r.next[p], r.ends[p]))
	}
	rest := strings.Join(unread, ", ")
	addr, connErr := r.monitor.Unreachable()
	switch {
	case connErr != nil:
		return cli.UnreachableErrorf("%s was not read to its end (%s): the server at %s is unreachable: %w", r.topic,
			rest, addr, connErr)
	case r.lastFetchErr != nil:
		return r.lastFetchErr
	default:
		return cli.UnreachableErrorf("%s was not read to its end (%s): the server at %s returned no records for %s; "+
			"try a longer --timeout",
			r.topic, rest, r.app.Brokers, r.app.Timeout)
	}
}

// drained reports whether the leader of every unfinished partition has responded to two fetches since the last record
// or error. The client fetches again only after the previous response is consumed, so the first of the two must have
// been empty.
func (r *consumer) drained() bool {
	now := r.monitor.FetchCounts()
	for p := range r.ends {
		if leader := r.leaders[p]; now[leader] < r.fetchBaseline[leader]+2 {
			return false
		}
	}
	return true
}

// verifyEndOffsets marks the remaining partitions as finished after rechecking their high watermarks. Compaction can
// leave the last offsets without records, but a high watermark that moved backwards is reported as data loss.
func (r *consumer) verifyEndOffsets(ctx context.Context) error {
	wait, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	ranges, err := r.client.LogRanges(wait, []string{r.topic})
	if err != nil {
		return err
	}
	for _, p := range slices.Sorted(maps.Keys(r.ends)) {
		s, ok := ranges[kafka.Partition{Topic: r.topic, Index: p}]
		switch {
		case !ok:
			return cli.NotFoundErrorf("%s partition %d no longer exists: read up to offset %d of %d", r.topic, p,
				r.next[p], r.ends[p])
		case s.Err != nil:
			return kafka.Wrap(fmt.Sprintf("read %s partition %d at offset %d", r.topic, p, r.next[p]), s.Err, "")
		case s.End < r.ends[p]:
			return fmt.Errorf("%s partition %d was truncated to offset %d from %d while reading: records were lost",
				r.topic, p, s.End, r.ends[p])
		}
		delete(r.ends, p)
	}
	return nil
}

// inRange reports whether rec precedes the offset at which --exit stops.
func (r *consumer) inRange(rec *kgo.Record) bool {
	return !r.flags.Exit || rec.Offset < r.ends[rec.Partition]
}

// done reports whether --count or --exit is satisfied.
func (r *consumer) done() bool {
	return r.flags.Done() || r.flags.Exit && len(r.ends) == 0
}
