package budget

import (
	"context"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
)

// share is a group of components with a common guarantee.
type share int

const (
	connections share = iota
	requests
	responses // apart from requests, because a request holds its memory until its response has some
	state
	metadata
	evictable
	numShares
)

// Percentages of the node's budget.
const (
	// sharePercent is guaranteed to each share.
	sharePercent = 10
	// reservedPercent of it is set aside for each of the share's components, so that a component that is over its limit
	// cannot stop the others.
	reservedPercent = 1
	// idleBufferPercent is outside the shares, because the buffer pool neither charges a budget nor shrinks.
	idleBufferPercent = 4
	// headroomPercent is never lent. It covers reservations that exceed a limit to make progress, and low estimates.
	headroomPercent = 10
	// commonPercent is guaranteed to no share.
	commonPercent = 100 - int64(numShares)*sharePercent - idleBufferPercent - headroomPercent
)

// shares holds each share's metric label, and the percentage of its free memory that one component can use.
// Long-lived state gets more than buffers do, because exceeding its limit is an error and not just a delay.
var shares = [numShares]struct {
	name    string
	percent int64
}{
	connections: {"connections", 50},
	requests:    {"requests", 50},
	responses:   {"responses", 50},
	state:       {"state", 75},
	metadata:    {"metadata", 100},
	evictable:   {"evictable", 100},
}

// Component identifies a user of a node's memory.
type Component int

// The components. docs/design/flow-control.md describes what each does at its limit.
const (
	KafkaConnections Component = iota
	NativeConnections
	HTTPConnections
	ReceiveWindows
	FetchSessions
	Replication
	KafkaRequests
	DelayedRequests
	NativeFrames
	PublishQueue
	HTTPRequests
	MirrorFetches
	KafkaResponses
	SubscriberQueues
	Replay
	TieredStorage
	Producers
	RecordIDs
	GroupMembers
	CommittedOffsets
	Queues
	DurableCaches
	Schemas
	Metadata
	MemoryCaches
	EntityState
	EphemeralStreams
	TailCache
	SegmentIndexes
	DecodedBatches
	NumComponents
)

// components holds each component's metric label and share.
var components = [NumComponents]struct {
	name  string
	share share
}{
	KafkaConnections:  {"kafka_connections", connections},
	NativeConnections: {"native_connections", connections},
	HTTPConnections:   {"http_connections", connections},
	ReceiveWindows:    {"receive_windows", connections},
	FetchSessions:     {"fetch_sessions", connections},
	Replication:       {"replication", connections},
	KafkaRequests:     {"kafka_requests", requests},
	DelayedRequests:   {"delayed_requests", requests},
	NativeFrames:      {"native_frames", requests},
	PublishQueue:      {"publish_queue", requests},
	HTTPRequests:      {"http_requests", requests},
	MirrorFetches:     {"mirror_fetches", requests},
	KafkaResponses:    {"kafka_responses", responses},
	SubscriberQueues:  {"subscriber_queues", responses},
	Replay:            {"replay", responses},
	TieredStorage:     {"tiered_storage", responses},
	Producers:         {"producers", state},
	RecordIDs:         {"record_ids", state},
	GroupMembers:      {"group_members", state},
	CommittedOffsets:  {"committed_offsets", state},
	Queues:            {"queues", state},
	DurableCaches:     {"durable_caches", state},
	Schemas:           {"schemas", state},
	Metadata:          {"metadata", metadata},
	MemoryCaches:      {"memory_caches", evictable},
	EntityState:       {"entity_state", evictable},
	EphemeralStreams:  {"ephemeral_streams", evictable},
	TailCache:         {"tail_cache", evictable},
	SegmentIndexes:    {"segment_indexes", evictable},
	DecodedBatches:    {"decoded_batches", evictable},
}

// String returns the component's metric label.
func (c Component) String() string { return components[c].name }

// ShareName returns the metric label of the component's share.
func (c Component) ShareName() string { return shares[components[c].share].name }

// minLimit returns the limit in bytes that c needs under any load, in a node budget of total bytes. Usage below it is
// charged as usual, so a small node exceeds its budget only if the other shares are full too.
func (c Component) minLimit(total int64) int64 {
	switch c {
	case NativeConnections:
		return 7 << 20 // publishers open a QUIC stream per shard
	case NativeFrames:
		// A publisher may send its whole buffer on many QUIC streams at once. Streams that wait for memory occupy their
		// connection's receive window and can block the others. See docs/design/flow-control.md.
		return min(total/4, 32<<20)
	case KafkaConnections, KafkaResponses:
		// Stalled native clients can overdraw these shares, which must not disconnect or starve Kafka clients.
		return total / 100 * 4
	case Producers, CommittedOffsets:
		// Clients do not retry the errors of the following components, and producers expire early near their limit. A
		// full cache or a burst of buffers must cause neither.
		return total / 100 * 4
	case GroupMembers, Queues, Schemas:
		return total / 100 * 2
	default:
		return 0
	}
}

// reclaimInterval is the least time between two rounds of eviction. A full cache exceeds its limit briefly on every
// write, and each of those must not wake a goroutine.
const reclaimInterval = 10 * time.Millisecond

// Node is a node's memory budget. It is safe for concurrent use.
type Node struct {
	onePercent int64
	// A share is charged only for what its components use beyond their reservations. Under light load each component
	// therefore writes only to its own counter.
	shares     [numShares]*Budget
	members    [numShares]int64 // number of components
	components [NumComponents]*Budget
	pressure   chan struct{} // wakes Reclaim
	rejections rejections

	mu       sync.Mutex
	evictors []func() // append-only
}

// NewNode returns a budget of total bytes. Run [Node.Reclaim] while it is in use.
func NewNode(total int64) *Node {
	n := &Node{onePercent: total / 100, pressure: make(chan struct{}, 1)}
	n.rejections.recent = map[accountKey]rejection{}
	for s := range numShares {
		n.shares[s] = &Budget{node: n, limit: sharePercent * n.onePercent}
		n.shares[s].elastic = func(int64) int64 { return n.shareLimit(s) }
	}
	for c := range NumComponents {
		s, minLimit := components[c].share, c.minLimit(total)
		if c == RecordIDs {
			// A sender fills this component merely by writing, and other leaders add their IDs beyond the limit. It gets half
			// of the usual part, so that the others keep memory. A reservation would cost the nodes that store no IDs,
			// so only the minimums of its accounts protect it from the others.
			elastic := func(used int64) int64 { return n.componentLimit(s, used) / 2 }
			n.components[c] = &Budget{parent: n.shares[s], limit: Unlimited, elastic: elastic}
			continue
		}
		b := &Budget{parent: n.shares[s], limit: Unlimited, reserved: reservedPercent * n.onePercent}
		b.elastic = func(used int64) int64 { return max(b.reserved+n.componentLimit(s, used-b.reserved), minLimit) }
		n.components[c] = b
		n.members[s]++
	}
	return n
}

// unreserved returns the part of the guarantee of s that is not reserved for a component.
func (n *Node) unreserved(s share) int64 {
	return (sharePercent - n.members[s]*reservedPercent) * n.onePercent
}

// shareLimit returns how much the components of s can use together beyond their reservations.
func (n *Node) shareLimit(s share) int64 {
	if s == metadata {
		// Every node stores all metadata, but only the controller admits it, and it knows nothing of their load.
		return n.unreserved(s)
	}
	free := commonPercent * n.onePercent
	for other := range evictable { // every share that cannot be evicted
		borrowed := n.shares[other].Used() - n.unreserved(other)
		// An unused guarantee, for which borrowed is negative, is lent only to memory that can be evicted.
		if other != s && (borrowed > 0 || s == evictable) {
			free -= borrowed
		}
	}
	return n.unreserved(s) + max(free, 0)
}

// componentLimit returns how much a component can charge to s, given what it has charged so far.
func (n *Node) componentLimit(s share, charged int64) int64 {
	limit, others := n.shareLimit(s), n.shares[s].Used()-max(charged, 0)
	allowed := max(limit-others, 0) * shares[s].percent / 100
	if s == evictable {
		// A full cache never shrinks by itself, so each component can claim an equal part at the expense of the others.
		return max(allowed, limit/n.members[s])
	}
	return allowed
}

// Share returns the budget of c, which is elastic. If n is nil, it returns a new, unlimited budget.
func (n *Node) Share(c Component) *Budget { return n.ShareOr(c, Unlimited) }

// ShareOr is like Share, but if n is nil it returns a new budget of limit bytes.
func (n *Node) ShareOr(c Component, limit int64) *Budget {
	if n == nil {
		return New(limit)
	}
	return n.components[c]
}

// IdleBufferBytes returns the memory that is set aside for pooled buffers that are not in use.
func (n *Node) IdleBufferBytes() int64 { return idleBufferPercent * n.onePercent }

func (n *Node) addEvictor(evict func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.evictors = append(n.evictors, evict)
}

// checkPressure wakes Reclaim if evictable memory no longer fits. The caller may hold any lock, so it cannot evict.
func (n *Node) checkPressure() {
	if n.shares[evictable].Available() < 0 {
		select {
		case n.pressure <- struct{}{}:
		default:
		}
	}
}

// Reclaim evicts borrowed memory whenever another component needs it, by calling the functions that were registered
// with [Budget.OnPressure]. It returns when ctx is done.
func (n *Node) Reclaim(ctx context.Context) {
	for {
		select {
		case <-n.pressure:
		case <-ctx.Done():
			return
		}
		n.mu.Lock()
		evictors := n.evictors
		n.mu.Unlock()
		for _, evict := range evictors {
			evict()
		}
		if await.Sleep(ctx, reclaimInterval) != nil {
			return
		}
		n.checkPressure() // an owner may have been unable to evict
	}
}
