package kafkaproto

import (
	"hash/maphash"
	"net/netip"
	"slices"
	"strconv"
	"sync"

	"github.com/felixlog/felix/groups"
)

// These limit the waiters of closed connections, and those of an open one. A client whose waiter is dropped starts its
// wait again after it reconnects.
const (
	maxAbandonedWaits = 4096
	maxWaitersPerConn = 256
)

var waiterSeed = maphash.MakeSeed()

// mirrorWaiter identifies a consumer that waits for a mirror to copy its group's offsets. Consumers often share a
// client ID and an address, and one must not start from the offsets that were copied for another, so each connection
// has its own wait.
type mirrorWaiter struct {
	client  uint64 // a hash of the group, the client ID and the address
	conn    uint64 // the ID of the connection on which the wait began
	waiting bool   // the latest response has told the client to wait
}

func (w *mirrorWaiter) name() string { return strconv.FormatUint(w.conn, 10) }

// waiterOf returns the connection's waiter for a group. It is valid until the next call.
func (c *call) waiterOf(group groups.Key) *mirrorWaiter {
	type sender struct {
		group    groups.Key
		clientID string
		addr     netip.Addr
	}
	conn := c.conn
	client := maphash.Comparable(waiterSeed, sender{group, string(c.clientID), conn.addr})
	if i := slices.IndexFunc(conn.waiters, func(w mirrorWaiter) bool { return w.client == client }); i >= 0 {
		return &conn.waiters[i]
	}
	// A waiter that began here and has its offsets is the same as a new one.
	id := conn.in.memory.Conn
	conn.waiters = slices.DeleteFunc(conn.waiters, func(w mirrorWaiter) bool { return !w.waiting && w.conn == id })
	if len(conn.waiters) == maxWaitersPerConn {
		conn.waiters = slices.Delete(conn.waiters, 0, 1)
	}
	conn.waiters = append(conn.waiters, c.srv.abandoned.resume(client, id))
	return &conn.waiters[len(conn.waiters)-1]
}

// abandonedWaits holds the waiters whose connections have closed during a wait, oldest first. Some clients reconnect
// after each error. If they started a new wait each time, a long one would never end.
type abandonedWaits struct {
	mu   sync.Mutex
	list []mirrorWaiter
}

// add records the waiter of a closed connection, if it was still waiting. After it has received its offsets, the next
// connection may belong to another consumer, which needs newer ones.
func (a *abandonedWaits) add(w mirrorWaiter) {
	if !w.waiting {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.list) == maxAbandonedWaits {
		a.list = slices.Delete(a.list, 0, 1)
	}
	a.list = append(a.list, w)
}

// resume removes and returns the newest waiter of a client. If there is none, it returns a new one for the connection.
func (a *abandonedWaits) resume(client, conn uint64) mirrorWaiter {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, w := range slices.Backward(a.list) {
		if w.client == client {
			a.list = slices.Delete(a.list, i, i+1)
			return w
		}
	}
	return mirrorWaiter{client: client, conn: conn}
}
