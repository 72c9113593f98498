package recovery

import (
	"maps"
	"slices"

	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/txn"
)

const (
	fenceReadBytes    = 1 << 20
	fenceBatchRecords = 1000
)

// fenceProducers appends the result of txn.FenceRecord for each transactional ID in a restored coordinator's log. Every
// replica runs it, so the batches depend only on the log.
func fenceProducers(l *log.Log) error {
	values, timestamp, bounds := map[string][]byte{}, int64(0), l.Bounds()
	for next := bounds.Start; next < bounds.End; {
		t, err := l.ReadTransfer(next, fenceReadBytes)
		if err != nil {
			return err
		}
		err = t.EachBatch(func(h recordbatch.Header, batch []byte) error {
			timestamp = max(timestamp, h.MaxTimestamp)
			it := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
			for !h.IsControl() && it.Next() {
				values[string(it.Record.Key)] = slices.Clone(it.Record.Value)
			}
			return it.Err()
		})
		next = t.End
		if t.Release(); err != nil {
			return err
		}
	}
	maps.DeleteFunc(values, func(_ string, value []byte) bool { return value == nil })
	for keys := range slices.Chunk(slices.Sorted(maps.Keys(values)), fenceBatchRecords) {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		for _, key := range keys {
			value, err := txn.FenceRecord(values[key])
			if err != nil {
				return err
			}
			b.Append(timestamp, []byte(key), value)
		}
		batch, err := b.Build()
		if err != nil {
			return err
		}
		h, err := recordbatch.ParseHeader(batch)
		if err != nil {
			return err
		}
		res, err := l.Append(log.AppendInput{Batch: batch, Header: h, Epoch: bounds.Epoch, Origin: log.OriginCoordinator})
		if err != nil {
			return err
		}
		l.SetCommit(res.Next)
	}
	return nil
}
