package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/metadata"
)

// Manager holds all replicas of a node, including unreplicated and ephemeral ones. It is safe for concurrent use.
type Manager struct {
	opts ManagerOptions

	image  atomic.Pointer[metadata.Image] // the applied image
	now    atomic.Int64                   // the number of ticks so far
	health atomic.Uint32
	leased atomic.Bool // the lease was valid at the last tick
	lapsed atomic.Bool // a check has found the lease expired since the last tick

	copies      copyBucket
	copiedBytes atomic.Int64
	failback    failbackBackoff

	// An idle shard is in no queue.
	ticking, proposing queue[shard]
	// These hold the shards with a disk job. Those whose logs are not open yet have their own queue; see RunJob.
	working, opening queue[shard]

	mu     sync.RWMutex
	shards map[ids.ShardID]*shard
	sorted []*shard // caches sortedShards; nil after a change of shards
	peers  map[ids.BrokerID]*peer

	statsMu sync.Mutex // not mu, whose write lock would stop all senders and receivers
	stats   Stats
}

// peer is another node and the links that have messages for it.
type peer struct {
	up     atomic.Bool
	copies copyBucket
	// These are values of Manager.now: when the current connections were opened, and when a slow link will have carried
	// the messages pulled so far.
	connectedAt, carriedAt atomic.Int64
	// The Live lane has a queue for each of its connections.
	live        [MaxConnections]queue[link]
	connections atomic.Int32
	// These share the CatchUp lane. Lagging followers have their own queue, so that they cannot starve those that
	// commits wait for.
	inSync, lagging queue[link]

	mu    sync.Mutex
	links list.List[link] // of all shards that have a replica on the peer
}

func (p *peer) add(l *link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.links.PushBack(l, &l.inPeer)
}

func (p *peer) remove(l *link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.links.Remove(&l.inPeer)
}

// NewManager returns a Manager without shards. All peers are initially down.
func NewManager(opts ManagerOptions) *Manager {
	m := &Manager{opts: opts.withDefaults(), shards: map[ids.ShardID]*shard{}, peers: map[ids.BrokerID]*peer{}}
	m.proposing.wake, m.working.wake, m.opening.wake = opts.WakeProposer, opts.WakeWorker, opts.WakeWorker
	m.leased.Store(m.leaseValid())
	return m
}

// ApplyImage applies the assignments in img. Calls must not overlap. The caller deletes the logs of deleted topics,
// with Replica.Delete.
func (m *Manager) ApplyImage(img *metadata.Image) {
	type change struct{ from, to *metadata.Topic }
	var changes []change
	old := m.image.Swap(img)
	m.updateCopyRates()
	if old != nil && old.Features() != img.Features() {
		for _, t := range img.SortedTopics() {
			m.applyTopic(nil, t)
		}
	}
	metadata.Diff(old, img, func(from, to *metadata.Topic) { changes = append(changes, change{from, to}) })
	slices.SortFunc(changes, func(a, b change) int { return cmp.Or(a.to, a.from).ID.Compare(cmp.Or(b.to, b.from).ID) })
	for _, c := range changes {
		if c.to == nil {
			m.removeTopic(c.from)
		} else {
			m.applyTopic(c.from, c.to)
		}
	}
	if old == nil {
		m.updateAll(func(s *shard) { s.starting = true })
		return
	}
	sameNodes := slices.Equal(old.Nodes(), img.Nodes()) && old.Tiering().SameStores(img.Tiering())
	if !sameNodes || old.PlacementPaused() != img.PlacementPaused() {
		m.advanceAll() // a handover may have become possible
	}
}

// applyTopic applies the partitions of t that differ from those of old, which may be nil.
func (m *Manager) applyTopic(old, t *metadata.Topic) {
	sameRules := old != nil && old.Consistency == t.Consistency && old.TierGeneration == t.TierGeneration &&
		(t.Mirror == nil || old.InMirrorState(t.Mirror.State))
	for i := range t.Partitions {
		p, id := &t.Partitions[i], t.Shard(int32(i))
		if sameRules && i < len(old.Partitions) && p.Equal(&old.Partitions[i]) {
			continue
		}
		if holds(t, p, m.opts.Self) && m.shard(id) == nil {
			m.mu.Lock()
			m.shards[id], m.sorted = newShard(m, id), nil
			m.mu.Unlock()
		}
		m.update(id, func(s *shard) { s.assign(t, p) })
	}
}

func (m *Manager) removeTopic(t *metadata.Topic) {
	for i := range t.Partitions {
		id := t.Shard(int32(i))
		m.update(id, (*shard).remove)
		m.mu.Lock()
		delete(m.shards, id)
		m.sorted = nil
		m.mu.Unlock()
	}
}

// Attach takes ownership of an open store. An unreplicated shard serves immediately. Attach fails with ErrClosed if
// the applied image has no such replica on this node, or if the previous store has not been dropped yet.
func (m *Manager) Attach(id ids.ShardID, store Store, commitOnSync bool) (*Replica, error) {
	s := m.shard(id)
	if s == nil {
		return nil, ErrClosed
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.logs[id.Kind]
	if !s.held || s.disk.files == dropping || r.store != nil {
		return nil, ErrClosed
	}
	r.attach(store, commitOnSync)
	if s.phase > fencing {
		r.maybeCommit()
	}
	r.publish()
	r.updateTerm()
	s.changed[id.Kind] = false
	return r, nil
}

// SetPeer records that a peer is reachable or not. Call it with true after every reconnect. Calls for one peer must
// not overlap.
func (m *Manager) SetPeer(peer ids.BrokerID, up bool) {
	p := m.peer(peer)
	p.up.Store(up) // first, so that a link that is added after the copy below sees it
	p.mu.Lock()
	links := slices.Collect(p.links.All())
	p.mu.Unlock()
	for _, l := range links {
		l.shard.mu.Lock()
		l.reconnect()
		l.shard.advanceAndUnlock()
	}
}

// SetConnections spreads the Live lane to a peer over n connections, from 1 to MaxConnections. The default is 1. The
// peer must be down, and no Pull for that lane may be running. Call it whenever the lane has new connections.
func (m *Manager) SetConnections(peer ids.BrokerID, n int) {
	p := m.peer(peer)
	p.connections.Store(int32(n))
	p.connectedAt.Store(m.now.Load())
	// A link that stayed in a queue without a sender would never send again. No link is queued while the peer is down,
	// and SetPeer queues them anew.
	for i := range p.live {
		for l := p.live[i].pop(); l != nil; l = p.live[i].pop() {
			l.shard.mu.Lock()
			l.sending[Live].queued = false
			l.shard.mu.Unlock()
		}
	}
}

// SetHealth sets the node's health. Unless it is Healthy, the node hands over its shards.
func (m *Manager) SetHealth(h Health) {
	was := Health(m.health.Swap(uint32(h)))
	if was != h {
		m.updateAll((*shard).scheduleState)
	}
}

// Tick advances time by TickInterval and checks the lease. Calls must not overlap.
func (m *Manager) Tick() {
	m.now.Add(1)
	m.refillCopyBuckets()
	m.tickFailback()
	valid := m.leaseValid()
	// Even a lapse between two ticks ends the terms, because the rejected callers are waiting for the next one.
	lapsed := m.lapsed.Swap(false)
	if lapsed {
		m.setLeased(false)
	}
	if valid {
		m.setLeased(true)
	}
	for range m.ticking.len() {
		s := m.ticking.pop()
		s.mu.Lock()
		s.ticking.queued = false
		active := s.tick()
		if active {
			s.advanceAndUnlock()
		} else {
			s.mu.Unlock()
		}
	}
}

func (m *Manager) setLeased(leased bool) {
	was := m.leased.Swap(leased)
	if was != leased {
		m.advanceAll()
	}
}

func (m *Manager) leaseValid() bool {
	if m.opts.LeaseValid == nil || m.opts.LeaseValid() {
		return true
	}
	m.lapsed.Store(true)
	return false
}

// Receive processes a message and retains none of its memory. It writes to the page cache, and may open a log, so each
// connection needs its own calling goroutine. Satisfied waiters are added to done.
func (m *Manager) Receive(from ids.BrokerID, msg *Message, done *Completions) {
	s := m.shard(msg.Shard)
	if s == nil {
		return
	}
	s.mu.Lock()
	mustAppend := s.step(from, msg)
	if mustAppend {
		s.appendTransfer(msg)
	}
	s.advance()
	s.schedule()
	done.add(s.release())
}

// shard returns the shard of the log id, or nil.
func (m *Manager) shard(id ids.ShardID) *shard {
	if !id.Kind.Valid() {
		return nil
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.shards[id.WithKind(ids.RecordLog)]
}

// sortedShards returns all shards, sorted by ID. The caller must not change the result.
func (m *Manager) sortedShards() []*shard {
	m.mu.RLock()
	sorted := m.sorted
	m.mu.RUnlock()
	if sorted != nil {
		return sorted
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sorted = slices.SortedFunc(maps.Values(m.shards), func(a, b *shard) int { return a.id.Compare(b.id) })
	return m.sorted
}

// update calls change with the shard locked, if it exists.
func (m *Manager) update(id ids.ShardID, change func(*shard)) {
	if s := m.shard(id); s != nil {
		s.mu.Lock()
		change(s)
		s.advanceAndUnlock()
	}
}

func (m *Manager) updateAll(change func(*shard)) {
	for _, s := range m.sortedShards() {
		s.mu.Lock()
		change(s)
		s.advanceAndUnlock()
	}
}

// advanceAll makes every shard react to a change of the node's state.
func (m *Manager) advanceAll() { m.updateAll(func(*shard) {}) }

func (m *Manager) peer(b ids.BrokerID) *peer {
	m.mu.RLock()
	p := m.peers[b]
	m.mu.RUnlock()
	if p != nil {
		return p
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	p = m.peers[b]
	if p == nil {
		p = new(peer)
		p.connections.Store(1)
		if m.opts.WakeSender != nil {
			for i := range p.live {
				p.live[i].wake = func() { m.opts.WakeSender(b, Live, i) }
			}
			p.inSync.wake = func() { m.opts.WakeSender(b, CatchUp, 0) }
			p.lagging.wake = p.inSync.wake
		}
		m.peers[b] = p
	}
	return p
}

// count increments a field of m.stats.
func (m *Manager) count(counter *int64) {
	m.statsMu.Lock()
	defer m.statsMu.Unlock()
	*counter++
}
