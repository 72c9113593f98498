package broker

import (
	"errors"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
)

// openRetryInterval is how long to wait before retrying a shard that failed to open. Opening scans files up to the
// corruption, which is too expensive to repeat on every client retry.
const openRetryInterval = 30 * time.Second

// openRetryDelay returns how long to cache err. A lack of space or descriptors can end at any moment.
func openRetryDelay(err error) time.Duration {
	if vfs.IsExhausted(err) {
		return time.Second
	}
	return openRetryInterval
}

// openFailureCache caches the errors of shards that failed to open. The zero value is empty.
type openFailureCache struct {
	mu     sync.Mutex
	shards map[ids.ShardID]openFailure
}

type openFailure struct {
	err     error
	retryAt time.Time
}

// get returns the shard's cached error, or nil if it is time to try opening the shard.
func (f *openFailureCache) get(id ids.ShardID, now time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if was, ok := f.shards[id]; ok && now.Before(was.retryAt) {
		return was.err
	}
	return nil
}

// add records a failure to open the shard and reports whether it is the first since the last success.
func (f *openFailureCache) add(id ids.ShardID, err error, now time.Time) (first bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.shards == nil {
		f.shards = map[ids.ShardID]openFailure{}
	}
	_, known := f.shards[id]
	f.shards[id] = openFailure{err: err, retryAt: now.Add(openRetryDelay(err))}
	return !known
}

// expire allows the next attempt to open the shard at once.
func (f *openFailureCache) expire(id ids.ShardID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if was, ok := f.shards[id]; ok {
		f.shards[id] = openFailure{err: was.err, retryAt: time.Unix(0, 0)}
	}
}

// remove clears the shard's failure and reports whether there was one.
func (f *openFailureCache) remove(id ids.ShardID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, ok := f.shards[id]
	delete(f.shards, id)
	return ok
}

// removeTopic clears the failures of a topic's shards and returns their number.
func (f *openFailureCache) removeTopic(topic ids.TopicID) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := 0
	for id := range f.shards {
		if id.Topic == topic {
			delete(f.shards, id)
			n++
		}
	}
	return n
}

// retriable returns the failed shards that do not need a repair.
func (f *openFailureCache) retriable() (shards []ids.ShardID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, failure := range f.shards {
		var corrupt *log.CorruptionError
		if !errors.As(failure.err, &corrupt) && !errors.Is(failure.err, errMetadataOutdated) {
			shards = append(shards, id)
		}
	}
	return shards
}
