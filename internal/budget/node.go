package budget

// Component identifies a share of a node's memory budget.
type Component int

// The components. docs/design/flow-control.md describes what each does when its share is full.
const (
	KafkaConnections Component = iota
	KafkaRequests
	KafkaResponses
	DelayedRequests
	FetchSessions
	NativeConnections
	ReceiveWindows
	NativeFrames
	SubscriberQueues
	Replay
	PublishQueue
	EphemeralStreams
	TailCache
	SegmentIndexes
	IdleBuffers
	Producers
	GroupMembers
	CommittedOffsets
	Metadata
	Projections
	Queues
	Replication
	NumComponents
)

// components holds each component's metric label and percentage of the budget. The percentages add up to 100.
var components = [NumComponents]struct {
	name    string
	percent int64
}{
	KafkaConnections:  {"kafka_connections", 6},
	KafkaRequests:     {"kafka_requests", 8},
	KafkaResponses:    {"kafka_responses", 8},
	DelayedRequests:   {"delayed_requests", 2},
	FetchSessions:     {"fetch_sessions", 2},
	NativeConnections: {"native_connections", 6},
	ReceiveWindows:    {"receive_windows", 4},
	NativeFrames:      {"native_frames", 5},
	SubscriberQueues:  {"subscriber_queues", 6},
	Replay:            {"replay", 4},
	PublishQueue:      {"publish_queue", 4},
	EphemeralStreams:  {"ephemeral_streams", 5},
	TailCache:         {"tail_cache", 4},
	SegmentIndexes:    {"segment_indexes", 2},
	IdleBuffers:       {"idle_buffers", 4},
	Producers:         {"producers", 3},
	GroupMembers:      {"group_members", 2},
	CommittedOffsets:  {"committed_offsets", 4},
	Metadata:          {"metadata", 10},
	Projections:       {"projections", 8}, // state derived from logs: entity state and caches
	Queues:            {"queues", 2},
	Replication:       {"replication", 1},
}

// String returns the component's metric label.
func (c Component) String() string { return components[c].name }

// Of returns the component's share of a node budget of total bytes.
func (c Component) Of(total int64) int64 {
	share := total / 100 * components[c].percent
	switch c {
	case NativeConnections:
		return max(share, minNativeConnectionBytes)
	case NativeFrames:
		return max(share, min(total/4, minNativeFrameBytes))
	default:
		return share
	}
}

// minNativeConnectionBytes keeps a small node usable by publishers that open a QUIC stream per shard.
const minNativeConnectionBytes = 7 << 20

// minNativeFrameBytes lets a publisher send its whole buffer on many QUIC streams at once. Streams that wait for memory
// occupy their connection's receive window and can block the others. See docs/design/flow-control.md.
const minNativeFrameBytes = 32 << 20

// Node is a node's memory budget, divided into a fixed share per component. Shares do not borrow from each other, so
// a component that is full, or even over its limit, cannot starve another.
type Node struct{ shares [NumComponents]*Budget }

// NewNode divides total bytes among the components.
func NewNode(total int64) *Node {
	n := new(Node)
	for c := range NumComponents {
		n.shares[c] = New(c.Of(total))
	}
	return n
}

// Share returns the budget of c. If n is nil, it returns a new, unlimited budget.
func (n *Node) Share(c Component) *Budget { return n.ShareOr(c, Unlimited) }

// ShareOr returns the budget of c. If n is nil, it returns a new budget of limit bytes.
func (n *Node) ShareOr(c Component, limit int64) *Budget {
	if n == nil {
		return New(limit)
	}
	return n.shares[c]
}
