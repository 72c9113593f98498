package queue

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	invalidTime = recordbatch.InvalidDeliveryTime

	// One read passes over a limited number of withheld records, so that other polls get a turn.
	maxWithheldRecords = 8192
	maxWithheldBytes   = 16 << 20
)

// withheldRecord is a record whose delivery time is in the future or is invalidTime, or one that a scan has read.
type withheldRecord struct {
	offset ids.Offset
	dueMs  int64 // 0 for a scanned record that is due
	key    keyHash
}

// withholding is the state of Span.Withhold.
type withholding struct {
	nowMs           int64
	maxDecodedBytes int
	scan            bool // withhold every record, and note its key; see order.go
	maxRecords      int  // 0 selects maxWithheldRecords
	records         []withheldRecord
	bytes           int
	listing         *listing // replaces the fields above, except maxDecodedBytes, if the span is not for a poll
}

// Withhold reports whether r must not be delivered now. A Reader calls it for each record of the span in order. It
// passes over a withheld record, which does not count toward its limits. s may be nil, which withholds nothing.
func (s *Span) Withhold(r *recordbatch.Record) bool {
	if s == nil {
		return false
	}
	if l := s.withheld.listing; l != nil {
		return l.withhold(r)
	}
	w, withheld := &s.withheld, withheldRecord{offset: ids.Offset(r.Offset)}
	// A job was checked when the cursor passed it. Checking it again would make a redriven invalid one fail again.
	var dueMs int64
	if s.fresh && r.HeaderCount > 0 {
		dueMs = r.DeliveryTime()
	}
	switch {
	case dueMs == invalidTime || dueMs > w.nowMs:
		withheld.dueMs = dueMs
	case w.scan:
		withheld.key = hashKey(r.Key)
	default:
		return false
	}
	w.records = append(w.records, withheld)
	w.bytes += r.Size()
	return true
}

// Full reports whether so many records were withheld that the Reader must stop.
func (s *Span) Full() bool {
	w := &s.withheld
	if w.listing != nil {
		return w.listing.isFull()
	}
	return len(w.records) >= cmp.Or(w.maxRecords, maxWithheldRecords) || w.bytes >= maxWithheldBytes
}

// AddBatch adds up to limit records of a batch without their payloads, for a Reader that sends stored batches. s.Next
// must not be before the batch. The batch is decoded only for a scan, if it may have a delivery time, or if
// compaction has removed records from it. decoded may be nil; see recordbatch.NewRecordReaderAt.
func (s *Span) AddBatch(h *recordbatch.Header, batch []byte, decoded *recordbatch.Decoded, limit int) (added int) {
	end, before := min(ids.Offset(h.NextOffset()), s.End), len(s.Records)
	if s.Next >= end {
		// The batch has no offset that the span still needs. Decoding it could move s.Next backwards.
		return 0
	}
	mayBeDelayed := func() bool {
		// Compression can hide the header's name from a search of the bytes, so a compressed batch must be decoded. A
		// false match, such as one in a value, costs only the decoding. Parsing the wanted records of a decoded batch is
		// cheaper than searching all of it.
		return decoded != nil || h.Codec() != recordbatch.CodecNone ||
			bytes.Contains(batch, []byte(recordbatch.DeliverAtHeader))
	}
	// An offset without a record must not be claimed, because some clients never acknowledge it.
	hasGaps := int64(h.RecordCount) < h.NextOffset()-h.BaseOffset
	// A scan needs the keys. Delivery times matter only in a fresh span; see Withhold.
	decode := hasGaps || s.withheld.scan || s.withheld.listing != nil || s.fresh && mayBeDelayed()
	// The consumer decides what happens to the rest of a batch that cannot be decoded, unless its keys are needed.
	if !decode || s.addDecoded(batch, decoded, end, before+limit) != nil {
		// A scan gets here only if decoding has failed. Without its key, a job cannot be delivered in order.
		for ; s.Next < end && len(s.Records) < before+limit; s.Next++ {
			s.Records = append(s.Records, Record{Offset: s.Next, Undeliverable: s.withheld.scan})
		}
	}
	return len(s.Records) - before
}

func (s *Span) addDecoded(batch []byte, decoded *recordbatch.Decoded, end ids.Offset, maxRecords int) error {
	r, err := recordbatch.NewRecordReaderAt(batch, decoded, int64(s.Next), s.withheld.maxDecodedBytes)
	if err != nil {
		return err
	}
	defer r.Close()
	for r.Next() && ids.Offset(r.Record.Offset) < end {
		offset := ids.Offset(r.Record.Offset)
		switch {
		case offset < s.Next:
			// A span can begin in the middle of a batch, whose earlier records belong to other deliveries.
			continue
		case len(s.Records) >= maxRecords || s.Full():
			return nil
		case !s.Withhold(&r.Record):
			s.Records = append(s.Records, Record{Offset: offset})
		}
		s.Next = offset + 1
	}
	// Compaction may have removed the batch's last records, and the span must pass their offsets too. After an error,
	// s.Next stays at the first offset that was not decoded, where AddBatch continues.
	if r.Err() == nil {
		s.Next = end
	}
	return r.Err()
}

// withhold moves the cursor in memory past the records below end, and returns the others.
func (g *group) withhold(records []withheldRecord, end ids.Offset) []withheldRecord {
	for ; len(records) > 0 && records[0].offset < end; records = records[1:] {
		r := records[0]
		g.pass(r.offset)
		if g.isCancelled(r.offset) {
			// A cancelled record needs no state, and putCursor then deletes its cancellation.
			continue
		}
		switch r.dueMs {
		case invalidTime:
			// The producer wanted a delay, so running the job now could be too early. A dead letter shows the mistake.
			g.addDeadLetter(r.offset, 0, InvalidDeliveryTime)
		case 0: // only a scan withholds a record that is due
			g.addPending(r.offset, r.key, false)
		default:
			g.addWaiting(r.offset, waitingJob{dueMs: r.dueMs})
		}
	}
	return records
}

// delay replaces j by a waiting job.
func (g *group) delay(j *job, d time.Duration) {
	g.addWaiting(j.offset, waitingJob{
		storedJob:    j.storedJob,
		dueMs:        g.m.s.opts.LatestNow().Add(d + time.Millisecond - 1).UnixMilli(), // rounded up
		deliverySize: uint16(j.deliverySize), nacked: j.nacked, connection: j.holder.Connection,
	})
	g.finish(j) // only now, or it would free the key, whose next job would then overtake this one
}

func (g *group) addWaiting(offset ids.Offset, w waitingJob) {
	if w.dueMs < g.waiting.nextDueMs() {
		g.changed.Broadcast() // the waiting polls need an earlier timer
	}
	g.waiting.set(offset, w)
	g.chargeJobs()
	g.putWaiting(offset, &w)
}

func (g *group) removeWaiting(offset ids.Offset) {
	g.waiting.remove(offset)
	g.chargeJobs()
	g.putWaiting(offset, nil)
	g.releaseKey(offset)
	g.failures.release(offset)
}

// dropWaiting finishes the waiting jobs in [from, end) and returns their number. Those that were redriven and are below
// deadBelow become dead letters again.
func (g *group) dropWaiting(from, end, deadBelow ids.Offset) (n int64) {
	for offset := g.waiting.first(from); offset < end; offset = g.waiting.first(offset) {
		if w, _ := g.waiting.get(offset); w.redriven && offset < deadBelow {
			// The redrive has removed it from the list, so it would otherwise be neither delivered nor listed.
			g.addDeadLetter(offset, w.attempts, SkippedBySeek)
		}
		g.removeWaiting(offset)
		g.m.split()
		n++
	}
	return n
}

// resumeDue makes up to limit jobs ready that are due at nowMs, the earliest first, and reports whether there were any.
func (g *group) resumeDue(limit int, nowMs int64) bool {
	if g.waiting.count == 0 {
		return false
	}
	// One job is allowed even without memory, because finishing jobs is what frees it.
	limit = min(limit, int(max(g.memory.Available()/jobBytes, 1)))
	var offsets []ids.Offset
	for len(offsets) < limit && g.waiting.nextDueMs() <= nowMs {
		offset := g.waiting.earliest()
		w, _ := g.waiting.get(offset)
		if g.byKey && w.attempts == 0 {
			break // a scan must read its key first
		}
		j := g.ensureJob(offset)
		j.storedJob, j.deliverySize, j.nacked = w.storedJob, uint32(w.deliverySize), w.nacked
		// The next claim copies this to j.previous, by which checkRejection recognizes a late request.
		j.holder.Connection = w.connection
		g.removeWaiting(offset)
		offsets = append(offsets, offset)
	}
	// There is no split in between, so each job is stored in the same batch as the tombstone of its waiting record.
	// In offset order, each block of jobs is written only once.
	slices.Sort(offsets)
	for _, offset := range offsets {
		g.saveJob(offset)
		// This makes the job a dead letter if the queue's limit of attempts was lowered while it waited.
		g.release(g.jobs[offset], 0)
	}
	return len(offsets) > 0
}

// nowMs returns the Unix time that is compared with stored times.
func (s *Service) nowMs() int64 { return s.opts.ClusterNow().UnixMilli() }
