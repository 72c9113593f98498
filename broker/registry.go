package broker

import (
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
)

// registry holds this node's open shards by topic and partition. Lookups take a read lock and do not allocate.
type registry struct {
	mu      sync.RWMutex
	topics  map[topicLogs]*topicShards
	opening map[ids.ShardID]*pendingOpen
	closed  bool
}

// topicLogs identifies a topic's logs of one kind.
type topicLogs struct {
	topic ids.TopicID
	kind  ids.LogKind
}

// topicShards holds a topic's shards by partition. Shards that are not open are nil.
type topicShards struct{ shards []atomic.Pointer[Shard] }

// pendingOpen is a shard that is being opened. Concurrent requests for the shard wait for its result.
type pendingOpen struct {
	done  chan struct{}
	shard *Shard
	err   error
}

func newRegistry() *registry {
	return &registry{topics: map[topicLogs]*topicShards{}, opening: map[ids.ShardID]*pendingOpen{}}
}

func (r *registry) get(id ids.ShardID) *Shard {
	r.mu.RLock()
	row := r.topics[topicLogs{id.Topic, id.Kind}]
	r.mu.RUnlock()
	if row == nil || int(id.Partition) >= len(row.shards) {
		return nil
	}
	return row.shards[id.Partition].Load()
}

// open returns the shard, calling create if it is not open yet. Concurrent calls share one call to create.
func (r *registry) open(id ids.ShardID, partitions int, create func() (*Shard, error)) (*Shard, error) {
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		return nil, ErrClosed
	}
	if row := r.topics[topicLogs{id.Topic, id.Kind}]; row != nil && int(id.Partition) < len(row.shards) {
		if s := row.shards[id.Partition].Load(); s != nil {
			r.mu.Unlock()
			return s, nil
		}
	}
	if o := r.opening[id]; o != nil {
		r.mu.Unlock()
		<-o.done
		return o.shard, o.err
	}
	o := &pendingOpen{done: make(chan struct{})}
	r.opening[id] = o
	r.mu.Unlock()

	o.shard, o.err = create()

	r.mu.Lock()
	if o.err == nil {
		r.growLocked(id, partitions).shards[id.Partition].Store(o.shard)
	}
	delete(r.opening, id)
	r.mu.Unlock()
	close(o.done)
	return o.shard, o.err
}

// replace registers s in place of the same shard's previous term.
func (r *registry) replace(s *Shard) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.growLocked(s.id, 0).shards[s.id.Partition].Store(s)
}

// growLocked returns the topic's shard table, creating or enlarging it to fit the partition count.
func (r *registry) growLocked(id ids.ShardID, partitions int) *topicShards {
	need := max(partitions, int(id.Partition)+1)
	row := r.topics[topicLogs{id.Topic, id.Kind}]
	if row != nil && len(row.shards) >= need {
		return row
	}
	grown := &topicShards{shards: make([]atomic.Pointer[Shard], need)}
	if row != nil {
		for i := range row.shards {
			grown.shards[i].Store(row.shards[i].Load())
		}
	}
	r.topics[topicLogs{id.Topic, id.Kind}] = grown
	return grown
}

// removeTopic unregisters and returns a topic's open shards.
func (r *registry) removeTopic(id ids.TopicID) []*Shard {
	r.mu.Lock()
	defer r.mu.Unlock()
	shards := r.shardsOfLocked(id)
	for kind := ids.LogKind(0); kind.Valid(); kind++ {
		delete(r.topics, topicLogs{id, kind})
	}
	return shards
}

// shardsOf returns the open shards of a topic, including its queue state logs.
func (r *registry) shardsOf(id ids.TopicID) []*Shard {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.shardsOfLocked(id)
}

func (r *registry) shardsOfLocked(id ids.TopicID) (shards []*Shard) {
	for kind := ids.LogKind(0); kind.Valid(); kind++ {
		if row := r.topics[topicLogs{id, kind}]; row != nil {
			shards = row.appendOpen(shards)
		}
	}
	return shards
}

// all returns the open shards.
func (r *registry) all() []*Shard {
	r.mu.RLock()
	defer r.mu.RUnlock()
	var out []*Shard
	for _, row := range r.topics {
		out = row.appendOpen(out)
	}
	return out
}

// close rejects further opens, waits for those in progress, and returns the open shards.
func (r *registry) close() []*Shard {
	r.mu.Lock()
	r.closed = true
	waits := make([]*pendingOpen, 0, len(r.opening))
	for _, o := range r.opening {
		waits = append(waits, o)
	}
	r.mu.Unlock()
	for _, o := range waits {
		<-o.done
	}
	return r.all()
}

// appendOpen appends the topic's open shards to dst.
func (t *topicShards) appendOpen(dst []*Shard) []*Shard {
	for i := range t.shards {
		if s := t.shards[i].Load(); s != nil {
			dst = append(dst, s)
		}
	}
	return dst
}
