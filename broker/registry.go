package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
)

// registry holds this node's open shards by topic and partition. Lookups take a read lock and do not allocate.
type registry struct {
	mu     sync.RWMutex
	topics map[topicLogs]*topicShards
	busy   map[ids.ShardID]chan struct{} // closed when the shard's call to exclusive returns
	closed bool
}

// topicLogs identifies a topic's logs of one kind.
type topicLogs struct {
	topic ids.TopicID
	kind  ids.LogKind
}

// topicShards holds a topic's shards by partition. Shards that are not open are nil.
type topicShards struct {
	shards  []atomic.Pointer[localShard]
	traffic *topicTraffic
}

func newRegistry() *registry {
	return &registry{topics: map[topicLogs]*topicShards{}, busy: map[ids.ShardID]chan struct{}{}}
}

func (r *registry) get(id ids.ShardID) *localShard {
	r.mu.RLock()
	row := r.topics[topicLogs{id.Topic, id.Kind}]
	r.mu.RUnlock()
	if row == nil || int(id.Partition) >= len(row.shards) {
		return nil
	}
	return row.shards[id.Partition].Load()
}

// exclusive calls f, which opens or drops the shard, while no other such call for that shard is running.
func (r *registry) exclusive(id ids.ShardID, f func() error) error {
	r.mu.Lock()
	for busy := r.busy[id]; busy != nil; busy = r.busy[id] {
		r.mu.Unlock()
		<-busy
		r.mu.Lock()
	}
	if r.closed {
		r.mu.Unlock()
		return ErrClosed
	}
	done := make(chan struct{})
	r.busy[id] = done
	r.mu.Unlock()

	err := f()

	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.busy, id)
	close(done)
	return err
}

func (r *registry) add(s *localShard, partitions int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	row := r.growLocked(s.id, partitions)
	s.traffic = row.traffic
	row.shards[s.id.Partition].Store(s)
}

// remove unregisters and returns a shard, or returns nil if it is not open.
func (r *registry) remove(id ids.ShardID) *localShard {
	r.mu.Lock()
	defer r.mu.Unlock()
	row := r.topics[topicLogs{id.Topic, id.Kind}]
	if row == nil || int(id.Partition) >= len(row.shards) {
		return nil
	}
	return row.shards[id.Partition].Swap(nil)
}

// growLocked returns the topic's shard table, creating or enlarging it to fit the partition count.
func (r *registry) growLocked(id ids.ShardID, partitions int) *topicShards {
	need := max(partitions, int(id.Partition)+1)
	row := r.topics[topicLogs{id.Topic, id.Kind}]
	if row != nil && len(row.shards) >= need {
		return row
	}
	grown := &topicShards{shards: make([]atomic.Pointer[localShard], need), traffic: new(topicTraffic)}
	if row != nil {
		grown.traffic = row.traffic
		for i := range row.shards {
			grown.shards[i].Store(row.shards[i].Load())
		}
	}
	r.topics[topicLogs{id.Topic, id.Kind}] = grown
	return grown
}

// removeTopic unregisters and returns a topic's open shards.
func (r *registry) removeTopic(id ids.TopicID) []*localShard {
	r.mu.Lock()
	defer r.mu.Unlock()
	shards := r.shardsOfLocked(id)
	for kind := ids.LogKind(0); kind.Valid(); kind++ {
		delete(r.topics, topicLogs{id, kind})
	}
	return shards
}

// shardsOf returns the open shards of a topic, including its queue state logs.
func (r *registry) shardsOf(id ids.TopicID) []*localShard {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.shardsOfLocked(id)
}

func (r *registry) shardsOfLocked(id ids.TopicID) (shards []*localShard) {
	for kind := ids.LogKind(0); kind.Valid(); kind++ {
		if row := r.topics[topicLogs{id, kind}]; row != nil {
			shards = row.appendOpen(shards)
		}
	}
	return shards
}

// all returns the open shards.
func (r *registry) all() []*localShard {
	r.mu.RLock()
	defer r.mu.RUnlock()
	var out []*localShard
	for _, row := range r.topics {
		out = row.appendOpen(out)
	}
	return out
}

// close rejects further opens, waits for those in progress, and returns the open shards.
func (r *registry) close() []*localShard {
	r.mu.Lock()
	r.closed = true
	waits := slices.Collect(maps.Values(r.busy))
	r.mu.Unlock()
	for _, done := range waits {
		<-done
	}
	return r.all()
}

// appendOpen appends the topic's open shards to dst.
func (t *topicShards) appendOpen(dst []*localShard) []*localShard {
	for i := range t.shards {
		if s := t.shards[i].Load(); s != nil {
			dst = append(dst, s)
		}
	}
	return dst
}
