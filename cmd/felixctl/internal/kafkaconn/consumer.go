package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/logpos"
)

// metadataMaxAge is how long it can take a consumer to notice an added partition.
const metadataMaxAge = 3 * time.Second

// consumer holds the state of one consume command.
type consumer struct {
	app        *cli.App
	flags      *recordio.Printer
	client     *kafka.Client
	lookups    *kafka.Client // does not consume, so its requests never wait for a long poll
	monitor    *recordio.ConnMonitor
	topic      string
	detail     kadm.TopicDetail
	member     membership
	continuity continuity

	ends map[int32]int64 // with --exit, the end offset of each unfinished partition
	next map[int32]int64 // next offset to read, by partition
	// awaited holds the partitions that are known to have another record, which the client has yet to deliver.
	awaited map[int32]bool

	lastRecordTime time.Time // on app.Clock: when a position last advanced, or when reading started
	lastFetchErr   error     // latest transient fetch error since lastRecordTime
	truncationErr  error     // set if a partition has been seen to end too early since lastRecordTime
}

// NewReader implements recordio.Protocol.
func (Protocol) NewReader(ctx context.Context, t recordio.Target, f *recordio.Printer) (recordio.Reader, error) {
	r := &consumer{
		app: t.App, flags: f, topic: t.Name.Topic(), monitor: t.Monitor,
		ends: map[int32]int64{}, next: map[int32]int64{}, awaited: map[int32]bool{},
	}
	return r, r.start(ctx, f.From)
}

func (r *consumer) Close() {
	r.client.CloseAllowingRebalance()
	r.lookups.Close()
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle. The time that a quota imposes does not count toward --timeout.
func (r *consumer) OnBrokerThrottle(_ kgo.BrokerMetadata, interval time.Duration, _ bool) {
	r.app.Clock.PauseFor(interval)
}

// start resolves the start offsets and creates the consuming client, which needs them at construction.
func (r *consumer) start(ctx context.Context, from logpos.Position) (err error) {
	if r.lookups, err = Connect(ctx, r.app, kgo.WithHooks(r)); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			r.lookups.Close()
		}
	}()
	offsets, err := r.plan(ctx, from)
	if err != nil {
		return err
	}
	// By default, the client would silently skip records that are deleted before it reaches them.
	opts := []kgo.Opt{
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{r.topic: offsets}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
	}
	if r.flags.Group != "" && !r.done() {
		opts = r.groupOptions()
	}
	r.client, err = Connect(ctx, r.app, append(opts, kgo.KeepControlRecords(), kgo.KeepRetryableFetchErrors(),
		kgo.FetchMaxWait(recordio.PollInterval(r.app.Timeout)), kgo.FetchIsolationLevel(r.isolation()),
		kgo.MetadataMaxAge(metadataMaxAge), kgo.WithHooks(r.monitor, r, &r.continuity, newFetchSizer(&r.app.Clock)))...)
	return err
}

func (r *consumer) isolation() kgo.IsolationLevel {
	if r.flags.Isolation == recordio.ReadCommitted {
		return kgo.ReadCommitted()
	}
	return kgo.ReadUncommitted()
}

// plan returns the start offset of each partition to read, and stores the end offsets in r.
func (r *consumer) plan(ctx context.Context, from logpos.Position) (map[int32]kgo.Offset, error) {
	starts, ranges, err := r.lookUpOffsets(ctx, from)
	if err != nil {
		return nil, err
	}
	if from.Kind == logpos.FromLast {
		keys, found := kafka.SortedPartitions(ranges), make([]int64, len(ranges))
		_, err := recordio.LookUpEach(len(keys), func(i int) (err error) {
			found[i], err = r.startOfLast(ctx, keys[i].Index, ranges[keys[i]], from.Value)
			return err
		})
		if err != nil {
			return nil, err
		}
		for i, key := range keys {
			starts[key.Index] = found[i]
		}
	}
	if r.flags.Group != "" {
		if err := r.resumeFromCommitted(ctx, starts, ranges); err != nil {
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
	}
	return offsets, nil
}

// lookUpOffsets returns the offset at from and the readable range of each selected partition. It fails if any of them
// is unavailable.
func (r *consumer) lookUpOffsets(
	ctx context.Context, from logpos.Position,
) (starts map[int32]int64, ranges map[kafka.Partition]kafka.LogRange, err error) {
	ctx, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	details, err := LookupTopics(ctx, r.lookups, []string{r.topic})
	if err != nil {
		return nil, nil, err
	}
	r.detail = details[r.topic]
	if ranges, err = SelectRanges(ctx, r.lookups, r.detail, r.flags.Partitions); err != nil {
		return nil, nil, err
	}
	if starts, err = r.lookups.ResolvePosition(ctx, from, r.topic, ranges); err != nil {
		return nil, nil, err
	}
	if from.Kind == logpos.FromOffset && r.flags.Group == "" {
		for _, p := range slices.Sorted(maps.Keys(starts)) {
			// Of several partitions, a short one is read from its end, which omits no record at or after the offset.
			deleted, pastEnd := from.Value < starts[p], from.Value > starts[p] && len(starts) == 1
			if deleted || pastEnd {
				return nil, nil, r.outOfRangeError(p, from.Value, starts[p])
			}
		}
	}
	if r.flags.Isolation != recordio.ReadCommitted {
		return starts, ranges, nil
	}
	keys := kafka.SortedPartitions(ranges)
	stable := r.lookups.StableOffsets(ctx, keys)
	for _, key := range keys {
		o, s := stable[key], ranges[key]
		if o.Err != nil {
			return nil, nil, kafka.Wrap(fmt.Sprintf("list offsets of %s partition %d", r.topic, key.Index), o.Err, "")
		}
		if o.Offset < s.End {
			recordio.WarnOfOpenTransaction(r.app, key.Index, o.Offset)
			ranges[key] = kafka.LogRange{Start: s.Start, End: o.Offset}
			if from.Kind != logpos.FromOffset && starts[key.Index] == s.End { // its records are new when it commits
				starts[key.Index] = o.Offset
			}
		}
	}
	return starts, ranges, nil
}

func (r *consumer) outOfRangeError(partition int32, offset, nearest int64) error {
	position := "earliest"
	if nearest < offset {
		position = "latest"
	}
	text := fmt.Sprintf("read %s: partition %d: offset %d is out of range: start at the nearest offset, %d",
		r.topic, partition, offset, nearest)
	if len(r.detail.Partitions) > 1 { // that offset would skip records of the other partitions
		text += fmt.Sprintf(", with --partition %d", partition)
	}
	return cli.WithMessage(cli.ExitRejected, kerr.OffsetOutOfRange, text+", or use --from "+position)
}

func (r *consumer) truncatedError(partition int32, end, formerEnd int64) error {
	return fmt.Errorf("%s partition %d was truncated to offset %d from %d while reading: records were lost",
		r.topic, partition, end, formerEnd)
}

// Run polls and prints records until --count or --exit is satisfied, ctx is canceled or a fatal error occurs.
func (r *consumer) Run(ctx context.Context) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	watcher.Go(func() { fail(r.awaitReplacement(ctx)) })
	switch err := r.printRecords(ctx); {
	case errors.Is(err, context.Canceled):
		return cmp.Or(context.Cause(ctx), err)
	case errors.Is(err, errTopicUnknown), isUnknownTopic(err): // the command fails anyway, so one lookup is enough
		if _, replaced, _ := r.checkTopic(ctx, time.Nanosecond); replaced {
			return recordio.ReplacedError(r.topic)
		}
		return err
	default:
		return err
	}
}

func (r *consumer) printRecords(ctx context.Context) error {
	r.markProgress()
	for !r.done() {
		fetches := r.poll(ctx)
		r.followResumedOffsets()
		if err := r.checkContinuity(ctx, fetches); err != nil {
			return err
		}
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
		r.addNewPartitions()
		if r.flags.Exit && !r.done() {
			if err := r.checkIdle(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// addNewPartitions starts to read the partitions that were added since the command started, if it follows the whole
// topic. A group gets them in a rebalance, and an offset in --from would not apply to them.
func (r *consumer) addNewPartitions() {
	if r.flags.Exit || r.flags.Group != "" || len(r.flags.Partitions) > 0 || r.flags.From.Kind == logpos.FromOffset {
		return
	}
	for p := int32(len(r.next)); ; p++ {
		// The client reports neither a leader nor an epoch for a partition that it does not know.
		if leader, epoch, _ := r.client.PartitionLeader(r.topic, p); leader < 0 && epoch < 0 {
			return
		}
		r.next[p] = 0
		r.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.topic: {p: kgo.NewOffset().At(0)}})
	}
}

func (r *consumer) poll(ctx context.Context) kgo.Fetches {
	wait, cancel := context.WithTimeout(ctx, recordio.PollInterval(r.app.Timeout))
	defer cancel()
	return r.client.PollFetches(wait)
}

func (r *consumer) printAll(ctx context.Context, fetches kgo.Fetches) error {
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		delete(r.awaited, p.Partition)
		if r.flags.Group != "" && len(p.Records) > 0 { // a group's client continues at the log start offset by itself
			r.skipDeleted(p.Partition, min(p.LogStartOffset, p.Records[0].Offset))
		}
	})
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

// markProgress restarts the idle timeout.
func (r *consumer) markProgress() {
	r.lastRecordTime, r.lastFetchErr, r.truncationErr = r.app.Clock.Now(), nil, nil
}

// handleFetchErrors returns the first fatal error in fetches. For transient errors it warns once and backs off.
func (r *consumer) handleFetchErrors(ctx context.Context, fetches kgo.Fetches) error {
	var transientErr error
	for _, e := range fetches.Errors() {
		if e.Topic == "" && errors.Is(e.Err, context.DeadlineExceeded) {
			continue // the poll timed out
		}
		where := fmt.Sprintf("read %s partition %d at offset %d", r.topic, e.Partition, r.next[e.Partition])
		if e.Partition < 0 {
			where = "read " + r.topic
		}
		if _, ok := errors.AsType[*kgo.ErrGroupSession](e.Err); ok {
			where = "consume as group " + r.flags.Group
		} else if _, unfinished := r.ends[e.Partition]; r.flags.Exit && !unfinished {
			continue // this partition is finished
		}
		if lost, ok := errors.AsType[*kgo.ErrDataLoss](e.Err); ok {
			return recordio.RestoredError(r.topic, e.Partition, lost.ResetTo)
		}
		if errors.Is(e.Err, kerr.OffsetOutOfRange) {
			switch s, at := r.logRange(ctx, e.Partition), r.next[e.Partition]; {
			case s.Err != nil:
			case at < s.Start && r.flags.Exit && r.flags.Group == "":
				r.flags.SkipDeleted(e.Partition, at, min(s.Start, r.ends[e.Partition]))
				r.next[e.Partition] = s.Start
				r.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{r.topic: {e.Partition: {Epoch: -1, Offset: s.Start}}})
				r.markProgress()
				continue
			case at < s.Start:
				return r.outOfRangeError(e.Partition, at, s.Start)
			case at > s.End:
				return r.truncatedError(e.Partition, s.End, at)
			}
		}
		if !isTransient(e.Err) {
			return kafka.Wrap(where, e.Err, "")
		}
		hint := ""
		if errors.Is(e.Err, kerr.KafkaStorageError) {
			hint = "the server cannot read its stored records; see felixctl cluster status for the cause"
		}
		transientErr = kafka.Wrap(where, e.Err, hint)
		if isUnknownTopic(e.Err) { // the usual advice, to create the topic, would not help this command
			transientErr = cli.NotFoundErrorf("%s: %w", where, errTopicUnknown)
		}
	}
	if transientErr == nil {
		return nil
	}
	if r.lastFetchErr == nil && !errors.Is(transientErr, context.Canceled) {
		if _, connErr := r.monitor.Unreachable(); connErr == nil { // the monitor reports outages itself
			r.app.Warnf("%v: retrying", transientErr)
		}
	}
	r.lastFetchErr = transientErr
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

// checkIdle handles a "consume --exit" for which no records arrive. It fails after --timeout without progress. Neither
// silence nor an empty response is ever treated as the end of a partition.
func (r *consumer) checkIdle(ctx context.Context) error {
	switch idle := r.app.Clock.Now().Sub(r.lastRecordTime); {
	case idle < recordio.PollInterval(r.app.Timeout):
		return nil
	case idle < r.app.Timeout:
		return r.skipOffsetsWithoutRecords(ctx)
	}
	var unread []string
	for _, p := range slices.Sorted(maps.Keys(r.ends)) {
		unread = append(unread, fmt.Sprintf("partition %d at offset %d of %d", p, r.next[p], r.ends[p]))
	}
	rest := strings.Join(unread, ", ")
	addr, connErr := r.monitor.Unreachable()
	switch {
	case r.truncationErr != nil:
		return r.truncationErr
	case connErr != nil:
		return cli.UnreachableErrorf("%s was not read to its end (%s): the server at %s is unreachable: %s", r.topic,
			rest, addr, connErr.Error()) // a wrapped timeout would be replaced with a general message
	case r.lastFetchErr != nil:
		return r.lastFetchErr
	default:
		return cli.UnreachableErrorf("%s was not read to its end (%s): the server at %s returned no records for %s; "+
			"try a longer --timeout",
			r.topic, rest, r.app.Brokers, r.app.Timeout)
	}
}

// inRange reports whether rec precedes the offset at which --exit stops.
func (r *consumer) inRange(rec *kgo.Record) bool {
	return !r.flags.Exit || rec.Offset < r.ends[rec.Partition]
}

// done reports whether --count or --exit is satisfied.
func (r *consumer) done() bool {
	return r.flags.Done() || r.flags.Exit && len(r.ends) == 0
}
