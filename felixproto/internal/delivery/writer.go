package delivery

import (
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
)

const (
	// maxHeaderBytes is an upper limit on the size of an event frame's header, and of an empty frame before it.
	maxHeaderBytes = 64
	// maxUnsentBytes is how much of an interrupted frame is kept after its memory is revoked.
	maxUnsentBytes = 4 << 10
	// maxRetainedInfos is the largest capacity of eventWriter.buffered that is kept between writes.
	maxRetainedInfos = 8
	// maxDirectFrameBytes is the size of the largest frame that can bypass the queue.
	maxDirectFrameBytes = 2 << 10
	// maxDirectBytes is how many bytes can bypass the queue before a blocking write is required. It limits the data
	// that quic-go buffers for an unresponsive client, and does not apply to TCP.
	maxDirectBytes = 4 << 10
)

type directBuffer [maxHeaderBytes + maxDirectFrameBytes]byte

var directBuffers = sync.Pool{New: func() any { return new(directBuffer) }}

// eventWriter adds per-subscriber headers to frames and writes them to an event stream. Only its atomic fields may be
// used concurrently.
type eventWriter struct {
	shard Shard
	opts  *Options
	out   transport.SendStream
	tcp   bool
	flags wire.Flags
	// progress enables the empty frames that announce offsets without an event.
	progress bool
	metrics  *tenantMetrics
	// reservation holds the memory of the page being replayed. Its progress fields track all blocking writes.
	reservation budget.Reservation

	position    ids.Offset   // offset after the last event buffered or written
	announced   ids.Offset   // the client has been told about all earlier offsets
	writtenEnd  atomic.Int64 // offset after the last event completely written
	hasDropped  atomic.Bool  // the subscription has dropped events
	directBytes int          // bytes written by tryWriteDirect since the queue was last drained
	buffered    []frameInfo  // the frames that the next flush writes
}

// frameInfo describes a frame as it is sent to one subscriber, without referring to the frame's memory.
type frameInfo struct {
	start                  ids.Offset // offset of the first event
	prevPosition           ids.Offset // eventWriter.position before the frame
	count                  int        // number of events
	eventBytes, totalBytes int        // size without and with the header
	skipped                int64      // see frame.skipped
	next                   ids.Offset // see frame.next
}

// partialFrame records how much of a frame was written before its memory was revoked.
type partialFrame struct {
	frameInfo
	sentBytes int
	unsent    []byte // a copy of the next bytes to write, at most maxUnsentBytes
}

// writeFrames writes the events at or after offset from, omitting the first skipBytes of output. It coalesces small
// frames and blocks on flow control. If the reservation is revoked, it returns the frame at which it stopped.
func (w *eventWriter) writeFrames(frames []*frame, from ids.Offset, skipBytes int) (*partialFrame, error) {
	if len(frames) == 0 {
		return nil, nil
	}
	total := 0
	for _, f := range frames {
		total += maxHeaderBytes + f.payloadBytes + f.count*wire.EventSize(w.flags, 0)
	}
	ref := w.opts.Pool.Get(min(total, w.opts.WriteBytes))
	defer func() {
		ref.Release()
		if cap(w.buffered) > maxRetainedInfos {
			w.buffered = nil
		}
	}()
	b := ref.Bytes()[:0]
	for _, f := range frames {
		start := max(f.base, from)
		events, count := f.events(start, w.flags)
		if len(b) > 0 && len(b)+maxHeaderBytes+len(events) > cap(b) {
			if partial, err := w.flush(b, nil, skipBytes); partial != nil || err != nil {
				return partial, err
			}
			b, skipBytes = b[:0], 0
		}
		headerAt := len(b)
		b = w.appendHeader(b, f, start, len(events))
		w.buffered = append(w.buffered, frameInfo{
			start: start, prevPosition: w.position, count: count, skipped: f.skipped, next: f.next,
			eventBytes: len(events), totalBytes: len(b) - headerAt + len(events),
		})
		w.position = f.end()
		if len(b)+len(events) <= cap(b) {
			b = append(b, events...)
			continue
		}
		// Write a large frame from its own buffer to avoid a copy.
		if partial, err := w.flush(b, events, skipBytes); partial != nil || err != nil {
			return partial, err
		}
		b, skipBytes = b[:0], 0
	}
	return w.flush(b, nil, skipBytes)
}

// flush writes the buffered frames, whose bytes are head followed by tail, starting at byte index sent. If the write
// is interrupted, it returns the first incomplete frame.
func (w *eventWriter) flush(head, tail []byte, sent int) (*partialFrame, error) {
	infos := w.buffered
	w.buffered = infos[:0]
	n, err := w.writeChunks(head[min(sent, len(head)):])
	if sent += n; err == nil {
		n, err = w.writeChunks(tail[sent-len(head):])
		sent += n
	}
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, err
	}
	frameAt := 0
	for _, info := range infos {
		if end := min(frameAt+info.totalBytes, sent+maxUnsentBytes); sent < end {
			w.position = info.prevPosition
			return &partialFrame{frameInfo: info, sentBytes: sent - frameAt, unsent: copyRange(head, tail, sent, end)},
				nil
		}
		w.recordWritten(info.start+ids.Offset(info.count), info.next, info.count, info.eventBytes)
		frameAt += info.totalBytes
	}
	return nil, nil
}

// copyRange returns a copy of the bytes [start, end) of the concatenation of a and b.
func copyRange(a, b []byte, start, end int) []byte {
	return slices.Concat(a[min(start, len(a)):min(end, len(a))], b[max(start-len(a), 0):max(end-len(a), 0)])
}

// writeChunks writes b in chunks and records progress after each one for stall detection.
func (w *eventWriter) writeChunks(b []byte) (total int, err error) {
	w.reservation.Transferring.Store(true)
	defer w.reservation.Transferring.Store(false)
	for total < len(b) {
		n, err := w.out.Write(b[total:min(len(b), total+w.opts.WriteBytes)])
		if total += n; err != nil {
			return total, err
		}
		w.reservation.Progress.Add(int64(n))
	}
	return total, nil
}

// tryWriteDirect writes a small frame without blocking, which avoids starting a writer goroutine. It returns false if
// the frame must be queued instead. inBurst is true if more frames follow at once, so that queueing saves system calls.
func (w *eventWriter) tryWriteDirect(f *frame, inBurst bool) bool {
	events, count := f.events(f.base, w.flags)
	size := maxHeaderBytes + len(events)
	if len(events) > maxDirectFrameBytes || w.hasDropped.Load() ||
		w.tcp && inBurst || !w.tcp && w.directBytes+size > maxDirectBytes {
		return false
	}
	scratch, _ := directBuffers.Get().(*directBuffer)
	defer directBuffers.Put(scratch)
	if w.out.TryWriteAll(append(w.appendHeader(scratch[:0], f, f.base, len(events)), events...)) != nil {
		return false // blocked by flow control, or a stream error that the writer goroutine will handle
	}
	w.directBytes += size
	w.position = f.end()
	w.recordWritten(w.position, f.next, count, len(events))
	return true
}

// recordWritten updates the metrics and the reported position after a frame has been completely written.
func (w *eventWriter) recordWritten(end, next ids.Offset, events, bytes int) {
	w.announced = max(w.announced, next)
	w.metrics.messages.Add(float64(events))
	w.metrics.bytes.Add(float64(bytes))
	w.shard.CountDelivered(bytes)
	w.writtenEnd.Store(int64(end))
}

// writeProgress tells the client that the offsets from its last event to next hold none.
func (w *eventWriter) writeProgress(next ids.Offset) error {
	w.announced = next
	_, err := w.writeChunks(w.appendGap(nil, w.position, next))
	return err
}

// appendGap appends an empty frame, which means that the offsets [from, end) hold no event.
func (w *eventWriter) appendGap(b []byte, from, end ids.Offset) []byte {
	head := wire.EventHead{Flags: w.flags, BaseOffset: uint64(end), SkippedBefore: uint64(end - from)}
	return wire.AppendEventBatch(b, &head, 0, wire.Payloads{})
}

// appendHeader appends the wire header for f's events from offset start onward, which occupy eventBytes.
func (w *eventWriter) appendHeader(b []byte, f *frame, start ids.Offset, eventBytes int) []byte {
	// The gap after the events is sent before them, because a program may store its position as soon as it has one.
	if w.progress && f.next > f.end() {
		b = w.appendGap(b, f.end(), f.next)
	}
	// SkippedBefore normally comes from the subscriber's own position, because a hub does not know about gaps before
	// its first event. After a drop, only the encoder can tell empty offsets from dropped events.
	head := wire.EventHead{Flags: w.flags, BaseOffset: uint64(start), SkippedBefore: uint64(start - w.position)}
	if start == f.base && w.hasDropped.Load() {
		head.SkippedBefore = uint64(f.skipped)
	}
	frameAt := len(b)
	b = wire.BeginEventFrame(b, &head)
	binary.BigEndian.PutUint32(b[len(b)-4:], uint32(f.end()-start))                              // event count
	binary.BigEndian.PutUint32(b[frameAt+8:], uint32(len(b)-frameAt-wire.HeaderSize+eventBytes)) // payload length
	return b
}
