package archive

import (
	"maps"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

const (
	// minChunkBytes is small enough for all workers of a backup to get a chunk within a few seconds at 2 Mbit/s.
	minChunkBytes = 256 << 10
	maxChunkBytes = 4 << 20
	// Chunks grow if the next read of a log follows within fastChunk, and shrink if it takes slowChunk.
	fastChunk, slowChunk = time.Second, 5 * time.Second
	// chunkMemory is the time after which a read is taken to belong to another backup.
	chunkMemory = time.Minute
	// maxTimedLogs limits the logs whose last read is remembered.
	maxTimedLogs = 64
)

// chunkSizer chooses the size of the chunks that this node sends to a controller. The controller must receive a whole
// chunk before its deadline, and a request cannot ask for less. Chunks therefore start small, and follow the speed at
// which the backup consumes them. The zero value is ready to use.
type chunkSizer struct {
	mu       sync.Mutex
	bytes    int
	lastUsed time.Time
	sent     map[ids.ShardID]time.Time // when each log's latest chunk was read, if it was a full one
}

// next returns the size for a read of a log. Call done with the size of the result.
func (s *chunkSizer) next(id ids.ShardID) (maxBytes int, done func(bytes int)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.lastUsed) > chunkMemory {
		s.bytes, s.sent = minChunkBytes, map[ids.ShardID]time.Time{}
	}
	s.lastUsed = time.Now()
	switch sent, timed := s.sent[id]; {
	case !timed:
	case time.Since(sent) < fastChunk:
		s.bytes = min(2*s.bytes, maxChunkBytes)
	case time.Since(sent) >= slowChunk:
		s.bytes = max(s.bytes/2, minChunkBytes)
	}
	delete(s.sent, id)
	maxBytes = s.bytes
	return maxBytes, func(bytes int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.sent) >= maxTimedLogs {
			maps.DeleteFunc(s.sent, func(_ ids.ShardID, t time.Time) bool { return time.Since(t) >= slowChunk })
		}
		if bytes >= maxBytes/2 && len(s.sent) < maxTimedLogs {
			s.sent[id] = time.Now()
		}
	}
}
