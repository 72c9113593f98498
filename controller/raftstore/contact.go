package raftstore

import (
	"context"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
)

// heartbeatInterval returns raft's base interval. It waits for a random time between that and twice as long.
func heartbeatInterval(electionTimeout time.Duration) time.Duration { return electionTimeout / 10 }

// contact delays the heartbeats to one member while it accepts other requests.
//
// Raft sends each member two periodic streams: heartbeats, and requests with the commit index. An accepted request of
// either kind resets the member's election timer and counts toward the leader's majority, so one stream is enough.
// Heartbeats are needed when the other stream waits, such as for a disk or for a retransmission.
type contact struct {
	mu      sync.Mutex
	due     time.Time    // of the next heartbeat
	timer   *time.Timer  // fires at due; nil before the first call of postpone
	expired await.Signal // broadcast by timer
}

// postpone delays heartbeats until d has passed.
func (c *contact) postpone(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The timer is set second, so that it cannot fire before due and leave a heartbeat waiting.
	c.due = time.Now().Add(d)
	if c.timer == nil {
		c.timer = time.AfterFunc(d, c.expired.Broadcast)
	} else {
		c.timer.Reset(d)
	}
}

// awaitDue blocks until a heartbeat is due or ctx is done.
func (c *contact) awaitDue(ctx context.Context) {
	for ctx.Err() == nil {
		c.mu.Lock()
		expired, isDue := c.expired.Next(), !time.Now().Before(c.due)
		c.mu.Unlock()
		if isDue {
			return
		}
		select {
		case <-expired:
		case <-ctx.Done():
		}
	}
}
