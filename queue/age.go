package queue

import (
	"cmp"
	"context"
	"math"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

// The age of a job counts from its due time. That is the time of its retry or its delivery time, or else the timestamp
// of its record.

const (
	// A search for the first record without a delivery time ends after ageReads reads.
	ageReadBytes, ageReads = 16 << 10, 16
	// ageDecodedBytes limits the batches that are decompressed for this. A larger one counts with its own timestamp.
	ageDecodedBytes = 1 << 20
)

// dueCandidates are the places at which a group's oldest due job can be.
type dueCandidates struct {
	waitingMs int64      // the earliest time in the timetable, or 0
	tracked   ids.Offset // the first job that is claimed, ready or blocked; math.MaxInt64 if there is none
	unread    ids.Offset // the cursor
}

func (g *group) dueCandidates(start ids.Offset) dueCandidates {
	c := dueCandidates{tracked: g.keys.firstPending(0, false), unread: max(g.next, start)}
	for offset := range g.jobs {
		c.tracked = min(c.tracked, offset)
	}
	if b, ok := g.waiting.byTime.Min(); ok {
		c.waitingMs = b.dueMs
	}
	return c
}

// firstDue is what a read has found about the due times from an offset on.
type firstDue struct {
	from  ids.Offset
	dueMs int64 // the earliest; 0 if it is unknown
	// undelayed means that the read has ended at a record without a delay. No later record is due before that.
	undelayed bool
	batchMs   int64 // the timestamp of the first batch
}

// readOldestDue sets OldestUnixMs. It must be called without the lock.
func (s *status) readOldestDue(ctx context.Context) {
	g, nowMs := s.g, s.g.m.s.nowMs()
	lower := func(ms int64) {
		if ms != 0 && ms <= nowMs {
			s.OldestUnixMs = min(cmp.Or(s.OldestUnixMs, ms), ms)
		}
	}
	lower(s.due.waitingMs)
	for i, from := range []ids.Offset{s.due.tracked, s.due.unread} {
		if from >= s.HighWatermark {
			continue
		}
		r := offsetRange{from, from + 1}
		if from == s.due.unread {
			r.end = math.MaxInt64 // delayed jobs can precede one that is due
		}
		known := g.firstDue[i].Load()
		if known == nil || known.from != from {
			var isFinal bool
			if known, isFinal = g.readDue(ctx, r, s.HighWatermark); isFinal {
				g.firstDue[i].Store(known)
			}
		}
		if from == s.oldest && known.batchMs != 0 {
			g.oldest.Store(&offsetTime{from, known.batchMs}) // spares readOldest the same read
		}
		if lower(known.dueMs); known.undelayed {
			return
		}
	}
}

// readDue reads r up to its first record without a delay. isFinal is false if another call could find an earlier time.
func (g *group) readDue(ctx context.Context, r offsetRange, highWatermark ids.Offset) (_ *firstDue, isFinal bool) {
	found, reader := &firstDue{from: r.from}, g.m.stream.Term().Reader(replica.ReadOptions{NoWait: true})
	for range ageReads {
		if r.from >= highWatermark || ctx.Err() != nil {
			return found, false
		}
		chunks, _, _ := reader.ReadCommitted(ctx, r.from, ageReadBytes, true, nil) // after an error the time is unknown
		for _, c := range chunks {
			for h, batch, rest, err := recordbatch.Next(c.Data); err == nil; h, batch, rest, err = recordbatch.Next(rest) {
				if !isFinal && !h.IsControl() && h.RecordCount > 0 {
					found.batchMs = cmp.Or(found.batchMs, max(h.MaxTimestamp, 0))
					found.undelayed = lowerToDue(&found.dueMs, &h, batch, r)
				}
				r.from = max(r.from, ids.Offset(h.NextOffset()))
				isFinal = found.undelayed || r.from >= r.end
			}
			c.Ref.Release()
		}
		if isFinal || len(chunks) == 0 {
			return found, isFinal
		}
	}
	return found, true
}

// lowerToDue lowers dueMs to the due times of a batch's records in r, up to one without a delay, if found.
func lowerToDue(dueMs *int64, h *recordbatch.Header, batch []byte, r offsetRange) (found bool) {
	lower := func(ms int64) {
		if ms > 0 {
			*dueMs = min(cmp.Or(*dueMs, ms), ms)
		}
	}
	records, err := recordbatch.NewRecordReader(batch, ageDecodedBytes)
	if err == nil {
		defer records.Close()
		for records.Next() && ids.Offset(records.Record.Offset) < r.end {
			record := &records.Record
			if ids.Offset(record.Offset) < r.from {
				continue
			}
			deliverMs := record.DeliveryTime()
			if lower(max(record.Timestamp, deliverMs)); deliverMs <= record.Timestamp {
				return true
			}
		}
		err = records.Err()
	}
	if err != nil {
		lower(h.MaxTimestamp)
	}
	return err != nil
}
