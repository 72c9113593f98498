package mirror

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

const (
	// confirmTime is how long a suspected failure must last.
	confirmTime = 10 * time.Second
	minBackoff  = 100 * time.Millisecond
	maxBackoff  = 2 * time.Second
	// maxGapOffsets limits the work for one gap, which takes a segment for every 2^31 offsets.
	maxGapOffsets = 1 << 44
	// maxExcessSegments is how far the first copy of a tiered partition may run ahead of its uploads once the disk is
	// half full. A source is often faster than the object store, and may hold more than the disks.
	maxExcessSegments = 2
	// spacePollInterval is how often a copy that waits for disk space checks it, and maxSpaceWait is when its status
	// says so.
	spacePollInterval = 100 * time.Millisecond
	maxSpaceWait      = 30 * time.Second
)

// errSourceBehind is usually temporary: a new leader's high watermark starts below that of its predecessor.
var errSourceBehind = errors.New("the source's high watermark is below the end of the copy")

var errOversized = errors.New("the source has a batch that is too large for this node: raise memory_budget_bytes")

// shardWriter is the part of broker.MirrorWriter that a partition uses.
type shardWriter interface {
	Topic() *metadata.Topic
	Bounds() broker.Bounds
	LastBatch() ([]byte, error)
	OpenTransactions() []broker.ProducerState
	UncommittedBytes(limit int) int
	ExcessSegments() int
	HasAmpleDisk() bool
	IsDiskNearlyFull() bool
	IsTiered() bool
	AppendBatch(recordbatch.Header, []byte) error
	AppendMarker(at ids.Offset, m recordbatch.Marker, timestamp int64) error
	AdvanceStart(ids.Offset) error
	Commit(now bool)
	Settle(context.Context) (ids.Offset, error)
}

// endpoint identifies a fetcher.
type endpoint struct {
	addr   string // of a source broker; empty if the partition's leader is unknown
	byName bool   // the topic has no ID
	lane   int    // below fetchersPerBroker
}

// route is where a partition is fetched from.
type route struct {
	endpoint
	topicID ids.TopicID
	epoch   int32 // the source's leader epoch
}

// link holds everything whose change could hide a truncation of either log.
type link struct {
	shard shardWriter
	route route
	conn  *net.Conn
}

// partition is the state of one partition's copy. A fetcher works on its own copy of the value; see copier.claim.
type partition struct {
	id    ids.ShardID
	name  topicPartition
	shard shardWriter
	route route

	checked link // over which the last batch was found to match the source
	probing bool // the next fetch only tests whether the source has the log end offset
	// alone is set after a response was too large, until a fetch shows that this partition's next batch is not the
	// cause. oversized is set if that response was for this partition only.
	alone, oversized bool

	sourceStart, sourceEnd ids.Offset // as last reported; sourceEnd is NoOffset before that
	progress               progress
	served                 time.Time // when a response last had a batch

	// The source has ended at hiddenEnd since hiddenSince, without returning a batch. The time is zero otherwise.
	hiddenEnd   ids.Offset
	hiddenSince time.Time

	awaitsSpaceSince time.Time // zero unless the copy waits for disk space
	spaceProblem     string

	err            error // of the last attempt
	backoff        time.Duration
	retryAt        time.Time
	suspectedSince time.Time
	failure        string // once set, nothing more is copied
	sourceDeleted  bool   // the cause of failure
}

// progress tracks how far in time a copy is behind its source.
type progress struct {
	// synced is a time before which nothing was written to the source that the copy lacks. Until copied is set, it is
	// the start of the first copy.
	synced time.Time
	copied bool
	stored bool // synced is from the metadata, and may be much older than the truth
	// At targetTime, the source ended at target. The time is zero if the copy has reached it.
	target     ids.Offset
	targetTime time.Time
}

// observe records that the source ended at sourceEnd at the time now, and that the copy ends at end.
func (p *progress) observe(end, sourceEnd ids.Offset, now time.Time) {
	if !p.targetTime.IsZero() && end >= p.target {
		p.synced, p.copied, p.stored, p.targetTime = p.targetTime, true, false, time.Time{}
	}
	if end >= sourceEnd {
		p.synced, p.copied, p.stored = now, true, false
	} else if p.targetTime.IsZero() {
		p.target, p.targetTime = sourceEnd, now
	}
}

// awaitSpace reports whether the copy must wait for disk space, and if so delays its next attempt.
func (p *partition) awaitSpace(now time.Time) bool {
	if p.spaceProblem = p.describeSpaceProblem(); p.spaceProblem == "" {
		p.awaitsSpaceSince = time.Time{}
		return false
	}
	if p.awaitsSpaceSince.IsZero() {
		p.awaitsSpaceSince = now
	}
	p.retryAt = now.Add(spacePollInterval)
	return true
}

// describeSpaceProblem returns why the copy must not write now, or "".
func (p *partition) describeSpaceProblem() string {
	const paused = "copying waits, because the leader's disk is nearly full"
	if !p.shard.IsDiskNearlyFull() {
		// After the first copy it does not wait for uploads, so that an outage of the store does not make a standby lag.
		if p.progress.copied || p.shard.ExcessSegments() < maxExcessSegments || p.shard.HasAmpleDisk() {
			return ""
		}
		return "the first copy is waiting for uploads to tiered storage: see felixctl cluster status"
	}
	// A full disk would also stop the topics that are not copies.
	switch b := p.shard.Bounds(); {
	case !p.shard.IsTiered():
		return paused + ": add disk space, or tier the copy with felixctl topic set TOPIC -c remote.storage.enable=true " +
			"-c local.retention.bytes=BYTES"
	case b.LastStable < b.HighWatermark:
		return fmt.Sprintf(
			"%s, and the records from offset %d cannot be uploaded before their transaction ends: add disk space",
			paused, b.LastStable,
		)
	default:
		return paused + ": add disk space, or keep less on disk with felixctl topic set TOPIC -c local.retention.bytes=BYTES"
	}
}

// fetchOffset returns the offset of the next fetch over conn.
func (p *partition) fetchOffset(conn *net.Conn) ids.Offset {
	end := p.shard.Bounds().End
	if !p.probing && p.checked != (link{p.shard, p.route, conn}) {
		end-- // fetch the last copied batch again
	}
	return max(end, p.sourceStart)
}

// fetched describes the request that a response belongs to.
type fetched struct {
	offset         ids.Offset
	conn           *net.Conn
	sent, received time.Time
	maxBatchBytes  int
	// mayHide is set if the source is one that hides batches, and would have returned any other batch of the partition.
	mayHide bool
	// reportMissed stores that the source has deleted the offsets [from, to) before they were copied.
	reportMissed func(ctx context.Context, id ids.ShardID, from, to ids.Offset) error
}

// store applies the source's successful response for this partition, and returns the bytes of its batches.
func (p *partition) store(ctx context.Context, f *fetched, r *kmsg.FetchResponseTopicPartition) (bytes int, _ error) {
	if r.HighWatermark < 0 || r.LogStartOffset > r.HighWatermark {
		return 0, errors.New("the source sent invalid offsets")
	}
	p.sourceStart, p.sourceEnd = max(ids.Offset(r.LogStartOffset), 0), ids.Offset(r.HighWatermark)
	end := p.shard.Bounds().End
	if p.sourceEnd < end {
		// Only a fetch at the end reveals whether the source has also lost these records.
		p.checked, p.probing = link{}, !p.probing
		return 0, errSourceBehind
	}
	p.probing = false
	batches, invalid := splitBatches(r.RecordBatches, p.sourceEnd, f.maxBatchBytes)
	for i := range batches {
		bytes += len(batches[i].data)
		p.served = f.received
	}
	if len(r.RecordBatches) > 0 {
		p.hiddenSince = time.Time{}
	} else if last, ok := p.hiddenBatch(f, end); ok {
		batches = []batch{last}
	}
	if ok, err := p.checkOverlap(f, end, batches); !ok {
		if err == nil && end == p.sourceEnd {
			p.progress.observe(end, end, f.received) // compaction may have removed the last batch from the source
		}
		return bytes, errors.Join(err, invalid)
	}
	defer p.shard.Commit(false)
	if err := p.appendBatches(ctx, f, batches); err != nil {
		return bytes, err
	}
	if invalid != nil {
		return bytes, invalid
	}
	b := p.shard.Bounds()
	p.progress.observe(b.End, p.sourceEnd, f.received)
	// The log start offset must not pass the high watermark, so it may take several fetches to get there.
	if start := min(p.firstCopied(), b.HighWatermark); start > b.Start {
		return bytes, p.shard.AdvanceStart(start)
	}
	return bytes, nil
}

// hiddenBatch returns an empty batch for the source's last offset, once fetches have failed to return anything up to
// there for confirmTime. Redpanda's compaction replaces a last batch with a placeholder that no fetch returns, so no
// later batch would reveal the gap. end is that of the copy.
func (p *partition) hiddenBatch(f *fetched, end ids.Offset) (_ batch, ok bool) {
	switch {
	case !f.mayHide || !p.shard.Topic().Config.CleanupCompact || p.sourceEnd <= max(end, p.sourceStart):
		// An empty response has other causes here, and filling the gap would drop the records for good.
		return batch{}, false
	case p.hiddenSince.IsZero() || p.hiddenEnd != p.sourceEnd:
		p.hiddenEnd, p.hiddenSince = p.sourceEnd, f.received
	}
	if f.received.Sub(p.hiddenSince) < confirmTime {
		return batch{}, false
	}
	data := recordbatch.Empty(int64(p.sourceEnd-1), 1, 0)
	h, err := recordbatch.ParseHeader(data)
	return batch{h, data}, err == nil
}

// firstCopied returns the offset since which the copy is complete. The log starts there at once, whereas the source's
// later deletions wait for a source snapshot.
func (p *partition) firstCopied() ids.Offset {
	return p.shard.Topic().Mirror.Shards[p.id.Partition].Accounted
}

// checkOverlap reports whether the source is known to continue the copy, which ends at end.
func (p *partition) checkOverlap(f *fetched, end ids.Offset, batches []batch) (ok bool, _ error) {
	current := link{p.shard, p.route, f.conn}
	switch {
	case p.checked == current:
		return true, nil
	case end <= p.sourceStart:
		// The source no longer has anything to compare.
	case f.offset >= end || len(batches) == 0:
		// The connection was replaced during the request, or other partitions have filled the response.
		return false, nil
	default:
		for i := range batches {
			// If no batch has the last offset, the source has compacted it.
			if b := &batches[i]; b.base() < end && end <= b.next() {
				if err := p.compareLast(b, f.maxBatchBytes); err != nil {
					return false, err
				}
			}
		}
	}
	p.checked = current
	return true, nil
}

func (p *partition) compareLast(remote *batch, maxDecodedBytes int) error {
	data, err := p.shard.LastBatch()
	if err != nil || data == nil {
		return err
	}
	h, data, _, err := recordbatch.Next(data)
	if err != nil {
		return err
	}
	same, err := sameBatch(&batch{h, data}, remote, maxDecodedBytes)
	if err == nil && !same {
		return errRewritten()
	}
	return err
}

func errRewritten() error {
	return failf("the source has other records than those that were copied: it was truncated and written again")
}

// appendBatches appends the batches that follow the log end, and fills the gaps between them.
func (p *partition) appendBatches(ctx context.Context, f *fetched, batches []batch) error {
	end := p.shard.Bounds().End
	for len(batches) > 0 && batches[0].next() <= end {
		batches = batches[1:]
	}
	// The source's first batch may begin below its log start offset, so a gap must wait until that batch is known.
	first := p.sourceStart
	if len(batches) > 0 {
		first = min(first, batches[0].base())
	} else if p.sourceStart < p.sourceEnd {
		return nil
	}
	if err := p.checkTombstones(f.sent, batches); err != nil {
		return err
	}
	if end < first {
		if err := p.skipDeleted(ctx, f, end, first); err != nil {
			return err
		}
		end = first
	}
	for i := range batches {
		if err := p.appendBatch(end, &batches[i]); err != nil {
			return err
		}
		end = batches[i].next()
	}
	return nil
}

// checkTombstones fails if the source may have removed a tombstone or an abort marker that the copy needs. The copy
// would keep a deleted key, or the producer's next commit marker would commit aborted records.
func (p *partition) checkTombstones(requested time.Time, batches []batch) error {
	config := p.shard.Topic().Config
	if b := p.shard.Bounds(); b.End <= max(b.Start, p.sourceStart) {
		p.progress.synced = requested // the copy keeps no record that a missing one could affect
	}
	lag := requested.Sub(p.progress.synced)
	if len(batches) == 0 || !config.CleanupCompact || lag.Milliseconds() <= config.DeleteRetentionMs {
		return nil
	}
	// A new leader knows only an upper limit of the lag, and a copy that keeps up still lags by a fetch. Neither is a
	// reason to fail while the source has evidently removed nothing.
	if (p.progress.stored || lag < idleTime) && isComplete(p.shard.Bounds().End, batches) {
		return nil
	}
	return failf("the copy is %v behind, which exceeds delete.retention.ms (%d), so the source may have compacted "+
		"deletions that it lacks: raise that config on the source, and then delete the copy",
		lag.Round(time.Millisecond), config.DeleteRetentionMs)
}

// isComplete reports whether the batches have a record for every offset from the given one.
func isComplete(from ids.Offset, batches []batch) bool {
	for i := range batches {
		b := &batches[i]
		if b.base() != from || b.RecordCount != b.LastOffsetDelta+1 {
			return false
		}
		from = b.next()
	}
	return true
}

// skipDeleted fills the offsets [from, to), which the source has deleted.
func (p *partition) skipDeleted(ctx context.Context, f *fetched, from, to ids.Offset) error {
	open := p.shard.OpenTransactions()
	// Each abort marker below takes one of the deleted offsets.
	if ids.Offset(len(open)) > to-from {
		return failf("the source has deleted offsets that may have ended %d open transactions", len(open))
	}
	if to-from > maxGapOffsets {
		return errGapTooLarge(to - from)
	}
	// Report first. After a crash in between, the log would no longer show that anything is missing.
	if to > p.shard.Topic().Mirror.Shards[p.id.Partition].Accounted {
		if err := f.reportMissed(ctx, p.id, from, to); err != nil {
			return err
		}
	}
	// The deleted offsets may have held the markers of these transactions, which would then block readers forever.
	// Their records are about to be deleted here too. One that is still open begins again with its next batch.
	for _, producer := range open {
		m := recordbatch.Marker{ProducerID: producer.ID, ProducerEpoch: producer.Epoch}
		if err := p.shard.AppendMarker(from, m, producer.LastTimestamp); err != nil {
			return err
		}
		from++
	}
	return p.fillGap(from, to)
}

func errGapTooLarge(offsets ids.Offset) error {
	return failf("the source skips %d offsets, but the limit is %d", offsets, maxGapOffsets)
}

// appendBatch appends b to a log that ends at end.
func (p *partition) appendBatch(end ids.Offset, b *batch) error {
	m, isMarker := b.marker()
	switch {
	case b.IsControl() && !isMarker, b.base() < end && b.isEmpty():
		// Clients skip unknown control batches. Replicas of a Felix source may divide a gap differently.
		return p.fillGap(end, b.next())
	case b.base() < end:
		// The copy ends at a batch boundary, which the source no longer has.
		return errRewritten()
	}
	if err := p.fillGap(end, b.base()); err != nil {
		return err
	}
	if isMarker {
		return p.shard.AppendMarker(b.base(), m, b.MaxTimestamp)
	}
	return p.shard.AppendBatch(b.Header, b.data)
}

// fillGap appends batches without records for the offsets [from, to).
func (p *partition) fillGap(from, to ids.Offset) error {
	if to-from > maxGapOffsets {
		return errGapTooLarge(to - from)
	}
	for from < to {
		n := min(to-from, math.MaxInt32)
		data := recordbatch.Empty(int64(from), int32(n), 0)
		h, err := recordbatch.ParseHeader(data)
		if err == nil {
			err = p.shard.AppendBatch(h, data)
		}
		if err != nil {
			return err
		}
		from += n
	}
	return nil
}

// outOfRange handles OFFSET_OUT_OF_RANGE, given the source's log start offset and high watermark.
func (p *partition) outOfRange(start, highWatermark ids.Offset) error {
	moved := start != p.sourceStart
	p.checked, p.probing, p.sourceStart, p.sourceEnd = link{}, false, start, highWatermark
	switch {
	case highWatermark < p.shard.Bounds().End:
		return suspectf("the source ends at offset %d, before the copy: it was truncated", highWatermark)
	case !moved:
		// The next fetch may be rejected too. An error delays it.
		return errors.New("the source rejected an offset that it has")
	}
	return nil
}

// finish records the outcome of an attempt to copy.
func (p *partition) finish(err error, now time.Time) {
	// The attempts in between succeed, because they only compare the last batch. They must not hide the problem.
	if p.oversized {
		err = errOversized
	}
	f, failed := errors.AsType[*failure](err)
	switch {
	case errors.Is(err, errSourceBehind):
		// This alternates with the probe that confirms a truncation, so it must not end the suspicion.
	case !failed:
		p.suspectedSince = time.Time{}
	case f.suspected && p.suspectedSince.IsZero():
		p.suspectedSince = now
	case !f.suspected || now.Sub(p.suspectedSince) >= confirmTime:
		p.failure = fmt.Sprintf("partition %d at offset %d: %s", p.id.Partition, p.shard.Bounds().End, f.text)
		p.sourceDeleted = f.deleted
	}
	if p.err = err; err == nil {
		p.backoff = 0
	} else {
		p.hiddenSince = time.Time{}
		p.backoff = min(max(2*p.backoff, minBackoff), maxBackoff)
	}
	p.retryAt = now.Add(p.backoff)
}
