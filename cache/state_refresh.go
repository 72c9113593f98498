package cache

import (
	"errors"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica/projection"
)

// runRefresh updates v and publishes the result to f's waiters. On an error it resets the view.
func (s *States) runRefresh(v *view, f *refresh, shard Shard) {
	err := s.catchUp(v, f, shard)
	v.mu.Lock()
	v.tooLarge = nil
	if err != nil {
		s.resetLocked(v)
	}
	if errors.Is(err, errTooLarge) {
		v.tooLarge, v.tooLargeAt = shard, time.Now()
	}
	f.err = err
	v.refresh = nil
	v.mu.Unlock()
	close(f.done)
}

// catchUp applies committed records to v up to the high watermark. If the log start offset has changed, it rebuilds
// the view, so that the state always equals what a restart would produce.
func (s *States) catchUp(v *view, f *refresh, shard Shard) error {
	start, end := shard.Committed()
	v.mu.Lock()
	if v.shard != shard || v.start != start {
		s.resetLocked(v)
		v.shard, v.start, v.next = shard, start, start
	}
	next, stop := v.next, v.removed
	v.mu.Unlock()
	for next < end && !stop {
		select {
		case <-s.closing:
			return projection.ErrClosed
		default:
		}
		from := next
		err := shard.Batches(from, func(batch []byte) error {
			v.mu.Lock()
			defer v.mu.Unlock()
			if stop = v.removed || f.waiters == 0; stop {
				return errStopped
			}
			err := s.applyBatchLocked(v, batch, end)
			next = v.next
			return err
		})
		switch {
		case stop:
			return nil
		case err != nil:
			return err
		case next == from: // no batches remain before end
			v.mu.Lock()
			v.next = max(v.next, end)
			v.mu.Unlock()
			return nil
		}
	}
	return nil
}

// errStopped interrupts a refresh that is no longer needed.
var errStopped = errcode.New(errcode.NotLeader, "cache: refresh cancelled")

// applyBatchLocked applies the commits in batch whose offsets are in [v.next, end).
func (s *States) applyBatchLocked(v *view, batch []byte, end ids.Offset) (err error) {
	v.next, err = s.eachCommit(batch, v.next, end, func(entity string, offset ids.Offset, changes []Change) error {
		return s.applyChangesLocked(v, entity, offset, changes)
	})
	return err
}

// eachCommit calls yield for the commits in batch whose offsets are in [from, end). It returns the next offset to read.
func (s *States) eachCommit(
	batch []byte, from, end ids.Offset, yield func(entity string, offset ids.Offset, changes []Change) error,
) (ids.Offset, error) {
	h, batch, _, err := recordbatch.Next(batch)
	if err != nil {
		return from, err
	}
	next := max(from, min(ids.Offset(h.NextOffset()), end))
	if h.IsControl() || h.IsTransactional() { // a Kafka transaction, which may abort, does not change entity state
		return next, nil
	}
	r, err := recordbatch.NewRecordReader(batch, s.opts.MaxDecodedBytes)
	if err != nil {
		return skipMalformed(from, next, err)
	}
	defer r.Close()
	for r.Next() {
		offset := ids.Offset(r.Record.Offset)
		if offset < from || offset >= end {
			continue
		}
		if changes, ok := changesOf(&r.Record); ok {
			if err := yield(string(r.Record.Key), offset, changes); err != nil {
				return from, err
			}
		}
	}
	return skipMalformed(from, next, r.Err())
}

// skipMalformed returns the offset to read after decoding the batch [from, next) ended with err. Only a Kafka producer
// can store a malformed batch, so skipping it loses no native commit. An oversized batch may hold one and is an error.
func skipMalformed(from, next ids.Offset, err error) (ids.Offset, error) {
	if errors.Is(err, recordbatch.ErrDecodedTooLarge) {
		return from, err
	}
	return next, nil
}

// changesOf returns the changes in r, if r is a commit. Kafka clients can write arbitrary headers, so a malformed one
// is not an error.
func changesOf(r *recordbatch.Record) ([]Change, bool) {
	for it := r.Headers(); ; {
		h, ok := it.Next()
		if !ok {
			return nil, false
		}
		if string(h.Key) == CommitHeader {
			changes, err := ParseCommit(h.Value)
			return changes, err == nil
		}
	}
}

func (s *States) applyChangesLocked(v *view, entity string, offset ids.Offset, changes []Change) error {
	v.asOf = offset
	var grown int64
	for _, c := range changes {
		r := record{key: stateKey{entity, c.Key}.encode(), value: c.Value, offset: offset}
		added, removed := v.keys.apply(r, len(c.Value) <= maxInlineBytes)
		grown += added.totalBytes() - removed.totalBytes()
	}
	if !s.chargeLocked(v, grown) && !s.evictLocked(v) {
		return errTooLarge
	}
	return nil
}
