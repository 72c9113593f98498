package client

import (
	"sync"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

const (
	// lastingStreamsPerConn limits the writers and waiting polls on one request connection. A server allows 1,024 streams,
	// and the rest are for requests that end by themselves.
	lastingStreamsPerConn = 256
	// consumerIdleTimeout is how long a named consumer keeps its connection without polling. It is the default for the
	// longest visibility timeout.
	consumerIdleTimeout = 12 * time.Hour
	// consumerActiveTime is how long it counts against that connection's streams. Workers that have ended would otherwise
	// make the client open further connections for hours.
	consumerActiveTime    = 5 * time.Minute
	consumerSweepInterval = time.Minute
	// consumersPerConn limits the named consumers of one connection, including those that may poll again.
	consumersPerConn = 2 * lastingStreamsPerConn
)

// connShares assigns long-lived request streams to connections, so that they cannot use up the streams of any one. It
// deals in slotKey indexes, which apply to all servers. The zero value is ready for use.
type connShares struct {
	mu        sync.Mutex
	streams   map[int]int // by index
	named     map[int]int // the number of consumers, by index
	consumers map[namedConsumer]consumerShare
	sweptAt   time.Time
}

type namedConsumer struct {
	stream      wire.StreamScope
	shard       uint32
	group, name string
}

type consumerShare struct {
	index    int
	polledAt time.Time
	counted  bool // in connShares.streams
}

// acquire returns the lowest of the indexes first, first+step and so on that has capacity. The caller must release it.
func (s *connShares) acquire(first, step int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acquireLocked(first, step)
}

func (s *connShares) acquireLocked(index, step int) int {
	if s.streams == nil {
		s.streams = map[int]int{}
	}
	for s.streams[index] >= lastingStreamsPerConn {
		index += step
	}
	s.streams[index]++
	return index
}

func (s *connShares) release(index int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.streams[index]--
}

// forRequest returns the index of the connection for m. The caller must call release after the response.
func (s *connShares) forRequest(m wire.Message) (_ int, release func()) {
	poll, isPoll := m.(*wire.GroupPoll)
	switch {
	case isPoll && poll.Consumer.Set:
		// A server takes a poll on a newer connection for a restart of the consumer, and delivers its running jobs again.
		// All its polls therefore use one connection, whether or not they wait.
		return s.forConsumer(namedConsumer{poll.StreamScope, poll.Shard, poll.Group, poll.Consumer.Value}), func() {}
	case isPoll && poll.WaitMillis > 0:
		index := s.acquire(0, 1)
		return index, func() { s.release(index) }
	default:
		return 0, func() {}
	}
}

func (s *connShares) forConsumer(consumer namedConsumer) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	share, known := s.consumers[consumer]
	if s.consumers == nil {
		s.consumers, s.named = map[namedConsumer]consumerShare{}, map[int]int{}
	}
	if !known {
		s.releaseIdleConsumersLocked(now)
		for s.named[share.index] >= consumersPerConn || s.streams[share.index] >= lastingStreamsPerConn {
			share.index++
		}
		s.acquireLocked(share.index, 1)
		s.named[share.index]++
	} else if !share.counted {
		s.streams[share.index]++ // it must not move, so this can exceed the limit
	}
	s.consumers[consumer] = consumerShare{share.index, now, true}
	return share.index
}

func (s *connShares) releaseIdleConsumersLocked(now time.Time) {
	if now.Sub(s.sweptAt) < consumerSweepInterval {
		return
	}
	s.sweptAt = now
	for consumer, share := range s.consumers {
		idle := now.Sub(share.polledAt)
		if share.counted && idle > consumerActiveTime {
			s.streams[share.index]--
			s.consumers[consumer] = consumerShare{share.index, share.polledAt, false}
		}
		if idle > consumerIdleTimeout {
			delete(s.consumers, consumer)
			s.named[share.index]--
		}
	}
}
