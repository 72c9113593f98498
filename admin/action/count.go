package action

import (
	"context"
	"sort"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// maxCounters limits a node's concurrent counts, each of which holds readBytes and one decompressed batch.
	maxCounters = 2
	readBytes   = 1 << 20
)

// countRecords counts the records in [from, end) that a reader can get. It returns the number of offsets if the records
// have more than maxBytes, are not all on the local disk, or cannot be read in time.
func (h handler) countRecords(
	ctx context.Context, shard *broker.Shard, from, end ids.Offset, maxBytes int,
) apitypes.RecordCount {
	limit := apitypes.RecordCount{Count: int64(end - from), AtMost: end > from}
	b := shard.Bounds()
	// The records of an open transaction cannot be read yet, but may still be committed.
	if end <= from || from < b.LocalStart || end > b.LastStable || shard.AvailableBelow(from, end, maxBytes+1) > maxBytes {
		return limit
	}
	var n int64
	complete := h.eachBatch(ctx, shard, from, end, func(header *recordbatch.Header, batch []byte) error {
		if ids.Offset(header.BaseOffset) >= from && ids.Offset(header.NextOffset()) <= end {
			n += int64(header.RecordCount)
			return nil
		}
		return h.eachRecord(batch, from, end, func(*recordbatch.Record) { n++ })
	})
	if !complete {
		return limit
	}
	return apitypes.RecordCount{Count: n}
}

// countDelayed counts the records in [from, end) that are not due yet, including cancelled ones.
func (h handler) countDelayed(ctx context.Context, shard *broker.Shard, from, end ids.Offset) (n int64, complete bool) {
	nowMs := time.Now().UnixMilli()
	complete = h.eachBatch(ctx, shard, from, end, func(_ *recordbatch.Header, batch []byte) error {
		return h.eachRecord(batch, from, end, func(r *recordbatch.Record) {
			if r.HeaderCount > 0 && r.DeliveryTime() > nowMs {
				n++
			}
		})
	})
	return n, complete
}

// eachBatch calls visit for the committed batches that overlap [from, end), and reports whether it has visited all.
func (h handler) eachBatch(
	ctx context.Context, shard *broker.Shard, from, end ids.Offset, visit func(*recordbatch.Header, []byte) error,
) bool {
	if from >= end {
		return true
	}
	select {
	case h.counters <- struct{}{}:
		defer func() { <-h.counters }()
	case <-ctx.Done():
		return false
	}
	for from < end {
		if ctx.Err() != nil {
			return false
		}
		chunks, _, err := shard.Committed().Read(ctx, from, readBytes, true, nil)
		if err == nil && len(chunks) == 0 {
			return true // compaction has removed the rest
		}
		for _, chunk := range chunks {
			for data := chunk.Data; err == nil && len(data) > 0 && from < end; {
				var header recordbatch.Header
				var batch []byte
				header, batch, data, err = recordbatch.Next(data)
				if err == nil && !header.IsControl() && header.RecordCount > 0 {
					err = visit(&header, batch)
				}
				from = ids.Offset(header.NextOffset())
			}
			chunk.Ref.Release()
		}
		if err != nil {
			return false
		}
	}
	return true
}

func (h handler) eachRecord(batch []byte, from, end ids.Offset, visit func(*recordbatch.Record)) error {
	r, err := recordbatch.NewRecordReader(batch, h.MaxDecodedBytes)
	if err != nil {
		return err
	}
	defer r.Close()
	for r.Next() && ids.Offset(r.Record.Offset) < end {
		if ids.Offset(r.Record.Offset) >= from {
			visit(&r.Record)
		}
	}
	return r.Err()
}

// sizeOffset returns an offset below which are all records of [start, end) that a retention of limit bytes may delete.
func sizeOffset(shard *broker.Shard, start, end ids.Offset, limit int) ids.Offset {
	local := min(max(shard.Bounds().LocalStart, start), end)
	size := func(from, to ids.Offset) int { return shard.AvailableBelow(from, to, limit+1) }
	// The sizes of single records in the object store are unknown, so either all or none of them count.
	if size(start, local) <= limit-size(local, end) {
		return start
	}
	fits := func(i int) bool { return size(local+ids.Offset(i), end) <= limit }
	return local + ids.Offset(sort.Search(int(end-local), fits))
}
