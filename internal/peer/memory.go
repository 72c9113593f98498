package peer

import (
	"context"
	"net"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/internal/budget"
)

const (
	// connectionBytes estimates the TLS and write buffers of a connection.
	connectionBytes = 48 << 10
	// ownRequestBytes is what the requests of one connection may hold without waiting for other connections. Heartbeats
	// and other small calls therefore never queue behind another node's large ones.
	ownRequestBytes = 256 << 10

	// A request that holds shared memory must make progress within this time, or a paused sender would block other
	// nodes.
	arrivalTimeout = 5 * time.Second
)

// requestMemory limits the bytes of the requests that one connection is receiving or serving. The limits are fixed, so
// the memory that clients use cannot delay a call. It is used by the connection's reader.
type requestMemory struct {
	conn        net.Conn // renews its deadline while a request arrives
	budget      *budget.Budget
	own, shared *semaphore.Weighted // shared is for all connections of the service
	sharedBytes int64
	hasDeadline bool
}

// sharedRequestBytes returns the capacity of requestMemory.shared.
func (t *Transport) sharedRequestBytes() int64 {
	if t.opts.Memory == nil {
		return MaxMessageBytes
	}
	return t.opts.Memory.Guarantee() / 2
}

// acquire waits until a request of size bytes may be read. One that exceeds the shared capacity runs alone.
func (m *requestMemory) acquire(ctx context.Context, size int64) (release func(), _ error) {
	from, weight := m.own, size
	if !m.own.TryAcquire(size) {
		from, weight = m.shared, min(size, m.sharedBytes)
		if err := from.Acquire(ctx, weight); err != nil {
			return nil, err
		}
		m.hasDeadline = true
		// If this fails, so does the read.
		_ = m.conn.SetReadDeadline(time.Now().Add(arrivalTimeout))
	}
	m.budget.Charge(size)
	return func() {
		m.budget.Release(size)
		from.Release(weight)
	}, nil
}

// arrived ends the time limit of acquire.
func (m *requestMemory) arrived() {
	if m.hasDeadline {
		m.hasDeadline = false
		_ = m.conn.SetReadDeadline(time.Time{})
	}
}
