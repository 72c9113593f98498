package log

import "github.com/felixlog/felix/internal/vfs"

// resume restores the state up to the durable mark from a checkpoint of f, which is the first segment to scan. It
// returns nil and changes nothing if no checkpoint is usable. The caller must then scan all of f, which also reports
// any damage that resume has met.
//
// A checkpoint can be stale, because nothing removes it when its segment is rewritten. The durable mark is the
// authority instead: its prefix checksum is always up to date, and covers the checksum of each batch. If the batches
// after a checkpoint extend its checksum to the mark's, the log has exactly the batches that the checkpoint describes.
func (r *recovery) resume(f *segmentFile) (*segment, error) {
	isAppendable := f.headerErr == nil && !f.header.compacted
	switch e := &r.entry; {
	case r.verifyAll, r.ignoreCheckpoints:
		return nil, nil
	case !e.MarkKnown, e.MarkSegment != f.base:
		return nil, nil // no mark can confirm a checkpoint
	case !isAppendable, f.base != r.order.next:
		return nil, nil
	case f.size < e.MarkBytes:
		return nil, nil // synced records are missing, which a checkpoint must not hide
	}
	checkpoints, err := readCheckpoints(r.fs, r.dir, f.base, f.identity, r.entry.MarkBytes)
	if err != nil {
		return nil, err
	}
	order, state := r.order, r.recoveredState
	for _, c := range checkpoints {
		s, err := r.resumeFrom(f, c)
		if err == nil {
			r.checkpoint = c
			return s, nil
		}
		r.order, r.recoveredState = order, state
		if vfs.IsExhausted(err) {
			return nil, err // the checkpoint may be valid, and the next Open can use it
		}
	}
	return nil, nil
}

// resumeFrom restores the state in c and replays the batches from there to the durable mark.
func (r *recovery) resumeFrom(f *segmentFile, c *checkpoint) (*segment, error) {
	producers := r.newProducers()
	if off, err := producers.loadSnapshot(c.snapshot); err != nil || off != c.head.end {
		return nil, errCheckpoint
	}
	producers.ended = c.ended // unlike a snapshot, a checkpoint knows which markers may be uncommitted
	r.recoveredState.producers = producers
	s := segmentFromFile(f)
	if !r.skipIndexed(s, &c.head) {
		return nil, errCheckpoint
	}
	s.idx.Store(c.index)
	synced := *f
	synced.size = r.entry.MarkBytes
	bad, err := r.replay(&synced, s)
	switch {
	case err != nil:
		return nil, err
	case bad != nil, s.endOffset() != r.entry.Mark, c.index.prefixCRC != r.entry.MarkHeaders:
		return nil, errCheckpoint
	}
	return s, nil
}
