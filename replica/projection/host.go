package projection

import (
	"context"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// HostOptions connects a Host to the node's shards. Only Options.Standby requires Following.
type HostOptions struct {
	Self ids.BrokerID
	// Topic returns a topic from the node's latest metadata, or nil. It must not block.
	Topic func(ids.TopicID) *metadata.Topic
	// Term returns this node's leadership of a log, and opens or creates the log if necessary. After a NotLeader,
	// NoLeader, NotReady or UnknownShard error a runtime waits for TermChanged. Other errors are retried with backoff.
	Term func(ids.ShardID) (*replica.Term, error)
	// Following returns the result of replica.Replica.Following, or replica.ErrClosed if the log is not open.
	Following func(ids.ShardID) (*replica.Term, error)
}

// Host holds the runtimes and views of all services on a node, at most one for each log. The broker owns it and reports
// changes of leadership and metadata to it. Services join with Register or RegisterViews. It is safe for concurrent
// use.
type Host struct {
	opts HostOptions

	mu       sync.RWMutex
	started  bool
	services []*service // replaced, never modified
	table    map[ids.ShardID]entry
}

// service is the part of a registration that does not depend on the type of its state.
type service struct {
	host       *Host
	topic      ids.TopicID                             // see Options.Topic
	selects    func(*metadata.Topic, ids.LogKind) bool // see Options.Selects
	standby    bool                                    // see Options.Standby
	newRuntime func(ids.ShardID) hosted                // nil for views
}

// entry is the state of one log and the service that owns it.
type entry struct {
	owner *service
	state hosted
}

// hosted is a runtime or a view. Its methods are called without Host.mu.
type hosted interface {
	// termChanged must do no I/O. led reports whether the metadata names this node as the leader.
	termChanged(led bool)
	close(context.Context)
}

// NewHost returns a Host without services. It starts no goroutines.
func NewHost(opts HostOptions) *Host { return &Host{opts: opts, table: map[ids.ShardID]entry{}} }

// Start enables eager loading. Register the services first.
func (h *Host) Start() {
	h.mu.Lock()
	h.started = true
	h.mu.Unlock()
	h.MetadataChanged()
}

// eagerServices returns the services for which the host may create runtimes by itself.
func (h *Host) eagerServices() []*service {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if !h.started {
		return nil // a service may still be under construction
	}
	return h.services
}

// TermChanged reports that a log has been opened, or that a term of an open log has started or ended. If this node
// leads the log and a service stores state in it, loading starts in the background, and likewise for a follower's
// standby. TermChanged waits only for a request that is running on that log.
func (h *Host) TermChanged(id ids.ShardID) {
	t := h.opts.Topic(id.Topic)
	led := t != nil && int(id.Partition) < len(t.Partitions) && t.Partitions[id.Partition].Leader == h.opts.Self
	state := h.lookUp(id).state
	if state == nil && t != nil {
		for _, s := range h.eagerServices() {
			if wanted := led || s.standby && t.Durable; wanted && s.stores(t, id.Kind) {
				state, _ = s.open(id, s.newRuntime) // fails only if the service or the topic has just gone
				break
			}
		}
	}
	if state != nil {
		state.termChanged(led)
	}
}

// MetadataChanged reports that the broker has applied new metadata. It loads the shards of each Options.Topic that this
// node leads, because a log that does not exist yet causes no TermChanged.
func (h *Host) MetadataChanged() {
	for _, s := range h.eagerServices() {
		for _, id := range s.topicShards() {
			h.TermChanged(id)
		}
	}
}

// DropDeleted closes the runtimes and views of the topics that no longer exist. Call it after deleting their logs.
func (h *Host) DropDeleted(ctx context.Context) {
	h.closeEntries(ctx, func(id ids.ShardID, _ entry) bool { return h.opts.Topic(id.Topic) == nil })
}

// Close closes all services. It waits for pending writes until ctx is done or they time out.
func (h *Host) Close(ctx context.Context) {
	h.mu.Lock()
	h.services = nil
	h.mu.Unlock()
	h.closeEntries(ctx, func(ids.ShardID, entry) bool { return true })
}

// closeEntries removes the entries that match and closes them concurrently, so that their timeouts do not add up.
func (h *Host) closeEntries(ctx context.Context, match func(ids.ShardID, entry) bool) {
	var closing sync.WaitGroup
	h.mu.Lock()
	for id, e := range h.table {
		if match(id, e) {
			delete(h.table, id)
			closing.Go(func() { e.state.close(ctx) })
		}
	}
	h.mu.Unlock()
	closing.Wait()
}

func (h *Host) lookUp(id ids.ShardID) entry {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.table[id]
}

func (h *Host) register(s *service) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.host, h.services = h, append(slices.Clip(h.services), s)
}

// stores reports whether the service keeps state in t's logs of the given kind.
func (s *service) stores(t *metadata.Topic, kind ids.LogKind) bool {
	if s.selects != nil {
		return s.selects(t, kind)
	}
	return s.topic != ids.TopicID{} && s.topic == t.ID && kind == ids.RecordLog
}

// open returns the service's state for a log. If there is none, it calls create, which must not block.
func (s *service) open(id ids.ShardID, create func(ids.ShardID) hosted) (hosted, error) {
	h := s.host
	if e := h.lookUp(id); e.owner == s {
		return e.state, nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch e := h.table[id]; {
	case !slices.Contains(h.services, s):
		return nil, ErrClosed
	case e.owner == s:
		return e.state, nil
	case e.owner != nil:
		return nil, errOtherService
	case h.opts.Topic(id.Topic) == nil: // checked under the lock, because DropDeleted may already have run
		return nil, errUnknownTopic
	}
	state := create(id)
	h.table[id] = entry{s, state}
	return state, nil
}

// topicShards returns the shards of Options.Topic, or nil if it is not set or does not exist.
func (s *service) topicShards() (shards []ids.ShardID) {
	if s.topic == (ids.TopicID{}) {
		return nil
	}
	if t := s.host.opts.Topic(s.topic); t != nil {
		for p := range t.Partitions {
			shards = append(shards, t.Shard(int32(p)))
		}
	}
	return shards
}

// states returns the service's runtimes or views, in no particular order.
func (s *service) states() (states []hosted) {
	s.host.mu.RLock()
	defer s.host.mu.RUnlock()
	for _, e := range s.host.table {
		if e.owner == s {
			states = append(states, e.state)
		}
	}
	return states
}

// unregister prevents new runtimes and views. The existing ones remain until close.
func (s *service) unregister() {
	h := s.host
	h.mu.Lock()
	defer h.mu.Unlock()
	h.services = slices.DeleteFunc(slices.Clone(h.services), func(other *service) bool { return other == s })
}

func (s *service) close(ctx context.Context) {
	s.unregister()
	s.host.closeEntries(ctx, func(_ ids.ShardID, e entry) bool { return e.owner == s })
}
