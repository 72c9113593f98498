package delivery

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/stall"
)

// maxReplayBytes limits the encoded size of one replayed page. A single event may exceed it.
const maxReplayBytes = 4 << 20

// replayStall decides when a page's memory is revoked while other subscriptions are waiting. The window is short
// because the page can be read again.
var replayStall = stall.Policy{Window: 250 * time.Millisecond, MinBytes: 1}

var errRecordsRemoved = errcode.New(errcode.NotLeader, "felixproto: records were removed during delivery")

// errPartialFrame marks an error that left a frame incomplete, so no final message can follow.
var errPartialFrame = errors.New("felixproto: a frame was only partly written")

// replayer copies records from the log to one subscriber, reserving memory for one page at a time.
type replayer struct {
	sub       *Subscription
	encoder   frameEncoder
	usedBytes int64 // the part of the reservation that the current page uses
	// beforeWrite, if not nil, is called once for each new page. If it returns false, the page is discarded.
	beforeWrite func(frames []*frame, next ids.Offset) bool
	// partial is the frame whose write was interrupted by revocation, or nil. The rest of its page, up to
	// encoder.stopOffset, must be read again.
	partial *partialFrame
}

func (s *Subscription) newReplayer(from ids.Offset) *replayer {
	r := &replayer{sub: s, encoder: s.m.newEncoder(s.ShardID, from)}
	r.encoder.format, r.encoder.reserve = s.Flags&formatFlags, r.reserve
	if !s.Topic.Durable {
		// Keep frames small enough to finish from partialFrame.unsent, because the records may be overwritten.
		r.encoder.maxBytes = maxUnsentBytes - maxHeaderBytes
	}
	return r
}

// replay writes records from the log until the subscription can join its hub. It does nothing if it has already joined.
func (s *Subscription) replay() error {
	if s.hub != nil { // written only by this goroutine or before it started
		return nil
	}
	for r := s.newReplayer(s.replayEnd); ; {
		if joined, err := s.m.join(s); joined || err != nil {
			return err
		}
		if err := r.sendPage(); err != nil {
			return err
		}
		s.mu.Lock()
		s.replayEnd = r.encoder.next
		s.mu.Unlock()
	}
}

// sendPage reads and writes one page, rereading the remainder each time its memory is revoked.
func (r *replayer) sendPage() error {
	for {
		err := r.trySendPage()
		if download, ok := errors.AsType[*broker.DownloadPending](err); ok {
			// This wait holds neither memory nor a read slot, so a slow object store delays no other subscription.
			if err = download.Wait(r.sub.w.out.Context()); err == nil {
				continue
			}
			err = errors.Join(ErrClosed, err)
		}
		if err != nil && r.partial != nil {
			return errors.Join(err, errPartialFrame)
		}
		if err != nil || r.partial == nil && r.encoder.stopOffset == 0 {
			return err
		}
	}
}

// trySendPage reserves memory, reads a page and writes it until it is done or the reservation is revoked.
func (r *replayer) trySendPage() error {
	s := r.sub
	needed := r.encoder.neededBytes
	if err := r.resumePartial(); err != nil {
		return err
	}
	if r.partial != nil {
		needed = r.partial.eventBytes
	} else if err := s.History.Update(s.w.writeChunks); err != nil { // now, when no revocation can interrupt the write
		return err
	}
	if err := s.m.replayMemory.Acquire(s.w.out.Context(), &s.w.reservation, int64(max(needed, PageBytes))); err != nil {
		return errors.Join(ErrClosed, err)
	}
	defer r.releaseMemory()
	next, prevEnd := r.encoder.next, r.encoder.prevEnd
	frames, err := r.readPage()
	defer releaseFrames(frames)
	switch start, tooOld := logStartOf(err); {
	case tooOld && r.partial == nil && !s.Topic.Durable: // ephemeral streams skip overwritten records silently
		s.m.metrics.overrun.Inc()
		r.encoder.seek(start)
		return nil
	case errors.Is(err, context.Canceled):
		return errors.Join(ErrClosed, err)
	case err != nil:
		return err
	case r.partial != nil && !r.matchesPartial(frames):
		return errRecordsRemoved
	case r.partial != nil:
		return r.write(frames, r.partial.sentBytes)
	case s.History.stale(): // the page may have records of an even newer epoch, so read it again after the next token
		r.encoder.next, r.encoder.prevEnd = next, prevEnd
		return nil
	case r.encoder.stopOffset == 0 && r.beforeWrite != nil && !r.beforeWrite(frames, r.encoder.next):
		return nil
	case len(frames) == 0 && r.encoder.neededBytes == 0:
		runtime.Gosched() // let the hub finish its current page before trying to join again
	}
	return r.write(frames, 0)
}

// resumePartial writes the saved bytes of an interrupted frame, which blocks without a reservation until the client
// reads again. It then positions the encoder to reproduce the frame, or after the frame if that is now complete.
func (r *replayer) resumePartial() error {
	p, w := r.partial, &r.sub.w
	if p == nil {
		return nil
	}
	if _, err := w.writeChunks(p.unsent); err != nil {
		return err
	}
	if p.sentBytes += len(p.unsent); p.sentBytes < p.totalBytes {
		r.encoder.seek(p.start)
		r.encoder.prevEnd, r.encoder.firstFrameEvents = p.start-ids.Offset(p.skipped), p.count
		return nil
	}
	w.position, r.partial = p.start+ids.Offset(p.count), nil
	w.recordWritten(w.position, p.next, p.count, p.eventBytes)
	r.encoder.seek(w.position)
	return nil
}

// write sends frames, omitting the first skipBytes. If it is interrupted, it records where the page ends.
func (r *replayer) write(frames []*frame, skipBytes int) (err error) {
	if r.partial, err = r.sub.w.writeFrames(frames, 0, skipBytes); r.partial != nil {
		r.encoder.stopOffset = cmp.Or(r.encoder.stopOffset, r.encoder.next)
	} else if r.encoder.next >= r.encoder.stopOffset {
		r.encoder.stopOffset = 0
	}
	return err
}

// matchesPartial reports whether the first frame reproduces the interrupted one. It does not if retention or
// compaction has removed records in the meantime.
func (r *replayer) matchesPartial(frames []*frame) bool {
	p, w := r.partial, &r.sub.w
	if len(frames) == 0 || frames[0].base != p.start || frames[0].count != p.count {
		return false
	}
	frames[0].next = p.next // more of the log may be known now, but the header has been written already
	events, _ := frames[0].events(p.start, w.flags)
	return len(w.appendHeader(nil, frames[0], p.start, len(events)))+len(events) == p.totalBytes
}

// readPage encodes one page and resizes the reservation to the memory that the page really uses.
func (r *replayer) readPage() ([]*frame, error) {
	s := r.sub
	select {
	case s.m.opts.ReadSlots <- struct{}{}:
	case <-s.w.out.Context().Done():
		return nil, ErrClosed
	}
	r.encoder.neededBytes, r.usedBytes = 0, 0
	frames, err := r.encoder.readPage(s.w.out.Context(), s.Shard)
	<-s.m.opts.ReadSlots
	var size int64
	for _, f := range frames {
		size += f.memoryBytes()
	}
	s.m.replayMemory.Resize(&s.w.reservation, size)
	return frames, err
}

// reserve accounts for n more bytes in the page, growing the reservation if that is possible without waiting.
func (r *replayer) reserve(n int) bool {
	res, total := &r.sub.w.reservation, r.usedBytes+int64(n)
	if extra := total - res.Bytes(); extra > 0 {
		if r.usedBytes > 0 && total > maxReplayBytes || !r.sub.m.replayMemory.TryAcquire(res, extra) {
			return false
		}
	}
	r.usedBytes = total
	return true
}

// releaseMemory releases the reservation and clears the write deadline that a revocation may have set.
func (r *replayer) releaseMemory() {
	r.sub.m.replayMemory.Release(&r.sub.w.reservation)
	_ = r.sub.w.out.SetWriteDeadline(time.Time{}) // the next write reports a broken stream
}
