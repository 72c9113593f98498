package delivery

import (
	"slices"

	"github.com/felixlog/felix/internal/budget"
)

// frameQueue is a FIFO queue of frames waiting to be written to one subscriber. It holds a reference to each frame.
type frameQueue struct {
	frames  []*frame
	batches int // total record batches in frames
	bytes   int // total payload bytes in frames
}

// tryPush appends f unless that would exceed a limit. An empty queue ignores the limits, so that a subscriber that
// keeps up does not lose events, unless all queues together are far over budget (see overdrawn).
func (q *frameQueue) tryPush(f *frame, maxBatches, maxBytes int) bool {
	batches, bytes := q.batches+f.batches, q.bytes+f.payloadBytes
	if len(q.frames) > 0 && (batches > maxBatches || bytes > maxBytes || int64(bytes) > dynamicQueueLimit(f.memory)) {
		return false
	}
	if len(q.frames) == 0 && f.payloadBytes > maxDirectFrameBytes && overdrawn(f) {
		return false
	}
	f.refs.Add(1)
	q.frames, q.batches, q.bytes = append(q.frames, f), batches, bytes
	return true
}

// pop moves frames with up to maxBytes of payload to dst. It moves at least one frame unless the queue is empty.
func (q *frameQueue) pop(dst []*frame, maxBytes int) []*frame {
	n, size := 0, 0
	for ; n < len(q.frames) && (n == 0 || size+q.frames[n].payloadBytes <= maxBytes); n++ {
		size += q.frames[n].payloadBytes
		q.batches -= q.frames[n].batches
	}
	q.bytes -= size
	dst = append(dst, q.frames[:n]...)
	q.frames = slices.Delete(q.frames, 0, n)
	return dst
}

// dynamicQueueLimit returns the current size limit in bytes for one queue of a tenant. The limit shrinks as memory
// fills (a dynamic threshold), so the longest queues and the heaviest tenants overflow first. A single tenant can use
// four fifths of the queue memory, and a single queue two thirds.
func dynamicQueueLimit(tenant *budget.Budget) int64 { return 4*tenant.Available() - tenant.Used() }

// overdrawn reports whether subscriber queues are so far over their memory budget that even an empty queue must reject
// f. That is the case if other frames exceed the limit by the guarantee and f's tenant holds more than an eighth of
// it. It happens when many stalled subscribers each hold a different frame.
func overdrawn(f *frame) bool {
	guarantee, own := f.memory.Guarantee(), f.memoryBytes()
	return f.memory.Available()+own < -guarantee && f.memory.Used()-own > guarantee/8
}
