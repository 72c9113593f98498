package kafkaproto

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/metadata"
)

// Fetch sessions (KIP-227) let requests and responses list only the partitions that changed. A session is kept in
// this node's memory and belongs to the principal that created it.
//
// When the cache is full, the least recently used session is evicted if it has been idle for sessionEvictAfter.
// Otherwise the new client gets no session and falls back to full fetches.

const (
	sessionEvictAfter = 2 * time.Minute
	// sessionPartBytes is the estimated memory of one partition in a session.
	sessionPartBytes = 200
	// finalSessionEpoch closes a session or requests a fetch without one.
	finalSessionEpoch = -1
)

var (
	errSessionUnknown = errcode.New(errcode.FetchSessionIDNotFound, "no such fetch session")
	errSessionEpoch   = errcode.New(errcode.InvalidFetchSessionEpoch, "unexpected fetch session epoch")
	errSessionTopics  = errcode.New(errcode.FetchSessionTopicIDError,
		"a fetch session cannot mix topic names and topic ids")
	errTopicRecreated = errcode.New(errcode.InconsistentTopicID, "the topic was deleted and created again")
)

// fetchSessionCache is an LRU cache of up to limit fetch sessions.
type fetchSessionCache struct {
	limit  int
	memory *budget.Budget
	now    func() time.Time

	mu    sync.Mutex
	byID  map[int32]*fetchSession // guarded by mu
	owned map[budget.Owner]int    // guarded by mu: the number of sessions; has no zero entries
	lru   list.List[fetchSession] // guarded by mu: least recently used first
}

// sessionOwner identifies the principal that created a fetch session.
type sessionOwner struct {
	account     budget.Owner
	incarnation uint64
	principal   string
}

// fetchSession stores the partitions that one client fetches incrementally.
type fetchSession struct {
	id      int32
	owner   sessionOwner
	usesIDs bool
	memory  *budget.Budget // the account of owner

	// Guarded by fetchSessionCache.mu.
	lastUsed time.Time
	node     list.Node[fetchSession]
	bytes    int64 // charged to memory

	mu    sync.Mutex
	epoch int32                    // guarded by mu: expected epoch of the next request
	parts []*sessionPart           // guarded by mu: in response order
	index map[partKey]*sessionPart // guarded by mu
	first int                      // guarded by mu: index at which the next response starts; rotates for fairness
}

// partKey identifies a partition in a fetch session by topic name or topic ID.
type partKey struct {
	name  string
	id    ids.TopicID
	index int32
}

// sessionPart is one partition of a session.
type sessionPart struct {
	key       partKey
	offset    ids.Offset
	maxBytes  int
	epoch     ids.LeaderEpoch // the client's current leader epoch
	lastEpoch ids.LeaderEpoch // epoch of the last batch that the client fetched
	// The values last sent to the client. Guarded by the session's mu.
	highWatermark ids.Offset
	start         ids.Offset
	removed       bool
	name          string // the name that key.id last resolved to, or ""
}

func newFetchSessionCache(limit int, memory *budget.Budget, now func() time.Time) *fetchSessionCache {
	return &fetchSessionCache{
		limit: limit, memory: memory, now: now, byID: map[int32]*fetchSession{}, owned: map[budget.Owner]int{},
	}
}

func (s *fetchSessionCache) len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.byID)
}

// create starts a session for the partitions of a full fetch, or returns nil if the cache is full. evicted reports
// whether it evicted another session.
func (s *fetchSessionCache) create(
	owner sessionOwner, usesIDs bool, parts []fetchPart,
) (created *fetchSession, evicted bool) {
	if len(parts) == 0 || !validNameLengths(parts) {
		return nil, false
	}
	created = &fetchSession{owner: owner, usesIDs: usesIDs, epoch: 1, index: make(map[partKey]*sessionPart, len(parts))}
	for i := range parts {
		parts[i].session = created.putLocked(&parts[i])
	}
	created.memory, created.bytes = s.memory.For(owner.account), int64(len(created.parts))*sessionPartBytes
	s.mu.Lock()
	defer s.mu.Unlock()
	for !s.fitsLocked(created) {
		if s.lru.Front() == nil || s.now().Sub(s.lru.Front().lastUsed) < sessionEvictAfter {
			for i := range parts {
				parts[i].session = nil
			}
			return nil, evicted
		}
		s.dropLocked(s.lru.Front())
		evicted = true
	}
	created.id = s.freeIDLocked()
	s.byID[created.id] = created
	s.owned[owner.account]++
	created.memory.Charge(created.bytes)
	s.touchLocked(created)
	return created, evicted
}

// freeIDLocked returns an unused, unpredictable session ID.
func (s *fetchSessionCache) freeIDLocked() int32 {
	for {
		var b [4]byte
		_, _ = rand.Read(b[:]) // documented never to fail
		id := int32(binary.BigEndian.Uint32(b[:]) & math.MaxInt32)
		if id != 0 && s.byID[id] == nil {
			return id
		}
	}
}

// find returns owner's session with the given ID and marks it as recently used.
func (s *fetchSessionCache) find(owner sessionOwner, id int32) (*fetchSession, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.byID[id]
	if f == nil || f.owner != owner {
		return nil, errSessionUnknown
	}
	s.touchLocked(f)
	return f, nil
}

// drop deletes owner's session with the given ID, if it exists.
func (s *fetchSessionCache) drop(owner sessionOwner, id int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.byID[id]; f != nil && f.owner == owner {
		s.dropLocked(f)
	}
}

func (s *fetchSessionCache) dropLocked(f *fetchSession) {
	delete(s.byID, f.id)
	s.lru.Remove(&f.node)
	if s.owned[f.owner.account]--; s.owned[f.owner.account] == 0 {
		delete(s.owned, f.owner.account)
	}
	f.memory.Release(f.bytes)
}

// fitsLocked reports whether the cache can hold the new session f within its user's share.
func (s *fetchSessionCache) fitsLocked(f *fetchSession) bool {
	own := 0
	if f.owner.account.User != "" { // anonymous clients share an account, so they have no limit of their own
		own = s.owned[f.owner.account]
	}
	return int64(own) < budget.FairShare(int64(s.limit-len(s.byID)+own)) && f.memory.Admit(f.bytes)
}

// resize records a change in a session's partition count. If that does not fit, it deletes the session and
// returns false.
func (s *fetchSessionCache) resize(f *fetchSession, by int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !f.node.Linked() {
		// The session was closed or evicted after its lookup, so nothing would release a further charge.
		return true
	}
	bytes := int64(by) * sessionPartBytes
	if !f.memory.Admit(bytes) {
		s.dropLocked(f)
		return false
	}
	f.bytes += bytes
	f.memory.Charge(bytes)
	return true
}

// validNameLengths reports whether all topic names are within the length limit. Sessions do not store longer names.
func validNameLengths(parts []fetchPart) bool {
	for i := range parts {
		if len(parts[i].name) > metadata.MaxTopicLength {
			return false
		}
	}
	return true
}

// touchLocked marks f as the most recently used session.
func (s *fetchSessionCache) touchLocked(f *fetchSession) {
	f.lastUsed = s.now()
	s.lru.Remove(&f.node)
	s.lru.PushBack(f, &f.node)
}

// putLocked adds partition p to the session or updates it.
func (f *fetchSession) putLocked(p *fetchPart) *sessionPart {
	key := partKey{name: p.name, id: p.id, index: p.index}
	part := f.index[key]
	if part == nil {
		if n := len(f.parts); n > 0 && f.parts[n-1].key.name == key.name {
			key.name = f.parts[n-1].key.name // share the name between a topic's partitions
		} else {
			key.name = strings.Clone(key.name) // the name points into a pooled buffer
		}
		part = &sessionPart{key: key, highWatermark: ids.NoOffset, start: ids.NoOffset}
		f.index[key] = part
		f.parts = append(f.parts, part)
	}
	part.offset, part.maxBytes, part.epoch, part.lastEpoch = p.offset, p.maxBytes, p.epoch, p.lastEpoch
	return part
}

// advanceLocked validates the epoch of an incremental request and increments the session's epoch.
func (f *fetchSession) advanceLocked(epoch int32, usesIDs bool) error {
	switch {
	case f.usesIDs != usesIDs:
		return errSessionTopics
	case epoch != f.epoch:
		return errSessionEpoch
	}
	if f.epoch++; f.epoch <= 0 {
		f.epoch = 1
	}
	return nil
}

// canAddLocked reports whether the session would stay within the limits of a full request after adding changed.
func (f *fetchSession) canAddLocked(changed []fetchPart) bool {
	n := len(f.parts)
	for i := range changed {
		if p := &changed[i]; f.index[partKey{name: p.name, id: p.id, index: p.index}] == nil {
			n++
		}
	}
	return n <= maxFetchParts && validNameLengths(changed)
}

// updateLocked applies an incremental request and returns the net number of partitions added.
func (f *fetchSession) updateLocked(changed []fetchPart, forgotten []partKey) int {
	before := len(f.parts)
	for i := range changed {
		f.putLocked(&changed[i])
	}
	gone := 0
	for _, key := range forgotten {
		if part := f.index[key]; part != nil {
			part.removed = true
			delete(f.index, key)
			gone++
		}
	}
	if gone > 0 {
		f.parts = slices.DeleteFunc(f.parts, func(part *sessionPart) bool { return part.removed })
		f.first = 0
	}
	return len(f.parts) - before
}

// loadLocked copies the session's partitions into a fetch, in the order that nextFirst has chosen.
func (f *fetchSession) loadLocked(into *fetchOp) {
	n := len(f.parts)
	for i := range n {
		part := f.parts[(f.first+i)%n]
		p := into.addPart()
		p.name, p.id, p.index = part.key.name, part.key.id, part.key.index
		p.offset, p.maxBytes, p.epoch, p.lastEpoch = part.offset, part.maxBytes, part.epoch, part.lastEpoch
		p.session = part
	}
}

// explainDeleted remembers the names of the topic IDs that the client may read. Once such a topic is deleted, it
// replaces UNKNOWN_TOPIC_ID with the error that missing returns for the name, as Kafka's sessions do.
func (f *fetchSession) explainDeleted(
	parts []fetchPart, nameOf func(*metadata.Topic) string, missing func(name string) error,
) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var name string // shared between a topic's partitions
	var named *metadata.Topic
	for i := range parts {
		switch p := &parts[i]; {
		case p.session == nil:
		case p.topic != nil && p.session.name == "":
			if p.topic != named {
				name, named = nameOf(p.topic), p.topic
			}
			p.session.name = name
		case p.session.name != "" && errors.Is(p.err, errNoTopicID):
			p.err = missing(p.session.name)
		}
	}
}

// omitUnchanged marks the partitions that an incremental response can omit, and records the offsets sent to the
// client. It never omits a partition with an error, and omits nothing if full is set, as for a full fetch.
func (f *fetchSession) omitUnchanged(parts []fetchPart, full bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range parts {
		p := &parts[i]
		part := p.session
		if part == nil {
			continue
		}
		hw, start := p.bounds.HighWatermark, p.bounds.Start
		if p.err != nil {
			hw, start = ids.NoOffset, ids.NoOffset
		}
		p.omitted = !full && p.err == nil && p.bytes == 0 && !p.diverges && !p.redirected &&
			hw == part.highWatermark && start == part.start
		part.highWatermark, part.start = hw, start
	}
	// A position in parts is meaningless if another request has changed the session's size meanwhile, or if a full
	// fetch has repeated a partition.
	if n := len(f.parts); n > 0 && n == len(parts) {
		f.first = (f.first + nextFirst(parts)) % n
	}
}

// nextFirst returns the position in parts at which the next response should start. That is the first partition whose
// records did not fit, or else the position after the last partition that returned records.
//
// Only the first batch of a response may exceed the limits (KIP-74). If the rotation passed over a partition with such
// a batch, that partition would return nothing for as long as those before and after it have records.
func nextFirst(parts []fetchPart) int {
	next := 0
	for i := range parts {
		p := &parts[i]
		if p.bytes > 0 {
			next = i + 1
			continue
		}
		// Until a partition has returned records, size is not the reason. A partition that waits for a download, for
		// example, must not stop the rotation.
		if next > 0 && p.offset < p.end(p.bounds) {
			return i
		}
	}
	return next
}
