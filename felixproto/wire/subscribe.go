package wire

// StartKind selects the type of a start position.
type StartKind uint8

// Start position types.
const (
	StartDefault  StartKind = iota // the field is omitted
	StartLatest                    // "latest": the next record
	StartEarliest                  // "earliest": the oldest retained record
	StartOffset                    // {"offset":n}: the record at offset n
)

// Start is the position at which a subscription or queue group starts reading.
type Start struct {
	Kind StartKind
	// Offset is used only with StartOffset.
	Offset uint64
}

// start encodes or decodes a start position. StartDefault corresponds to an absent field, which is a fault if
// required is set.
func (c *coder) start(name string, p *Start, required bool) {
	if !c.encoding {
		switch tag, n := c.decodeNumberUnion(name, "offset", "latest", "earliest"); tag {
		case "latest":
			*p = Start{Kind: StartLatest}
		case "earliest":
			*p = Start{Kind: StartEarliest}
		case "offset":
			*p = Start{Kind: StartOffset, Offset: n}
		default:
			if required {
				c.fail(name, FaultMissing)
			}
		}
		return
	}
	word := "latest"
	switch {
	case p.Kind == StartOffset:
		c.encodeTaggedNumber(name, "offset", p.Offset)
		return
	case p.Kind == StartEarliest:
		word = "earliest"
	case p.Kind != StartLatest && !required:
		return
	}
	c.str(name, &word)
}

// Subscribe is a request to stream the events of one shard. The response is Subscribed, SubscribeCursorError,
// NotLeader or Error.
type Subscribe struct {
	StreamScope
	// SubscriptionID is assigned by the server if unset.
	SubscriptionID Opt[uint64]
	// Start is StartLatest by default.
	Start Start
	// Shard defaults to 0.
	Shard uint32
	// QueueCapacity is the number of batches that the server should buffer. It requires FeatureSubscribeQueue.
	QueueCapacity Opt[uint32]
	// History, if set, requests history tokens. Unless it is empty, it is the token that Start.Offset belongs to.
	History Opt[string]
}

func (*Subscribe) wireType() string { return "subscribe" }

func (m *Subscribe) codeFields(c *coder) {
	m.codeScope(c)
	numOpt(c, "subscription_id", &m.SubscriptionID)
	c.start("start", &m.Start, false)
	numOmitZero(c, "shard", &m.Shard)
	c.strOpt("history", &m.History)
	numOpt(c, "queue_capacity", &m.QueueCapacity)
}

// Subscribed is the success response to Subscribe.
type Subscribed struct {
	// SubscriptionID is unique among the subscriptions and watches of the connection.
	SubscriptionID uint64
	// StartOffset is the first offset to be delivered. LiveOffset is the offset after the last event that existed at
	// subscription time. Both require FlagOffsets.
	StartOffset Opt[uint64]
	LiveOffset  Opt[uint64]
	// QueueCapacity is the granted capacity. It is set only if one was requested.
	QueueCapacity Opt[uint32]
	// StreamID distinguishes streams that were created under the same name. It is an extension that upstream servers
	// omit and the upstream client ignores.
	StreamID string
	// History is the first history token, if the request asked for tokens and the stream is durable.
	History string
}

func (*Subscribed) wireType() string { return "subscribed" }

func (m *Subscribed) codeFields(c *coder) {
	num(c, "subscription_id", &m.SubscriptionID)
	numOpt(c, "start_offset", &m.StartOffset)
	numOpt(c, "live_offset", &m.LiveOffset)
	numOpt(c, "queue_capacity", &m.QueueCapacity)
	c.strOmitZero("stream_id", &m.StreamID)
	c.strOmitZero("history", &m.History)
}

// History replaces the history token of a subscription or watch. A token identifies the records that the client has
// read, so that the server can detect on resumption that they were lost. This is an extension, sent on the event
// stream of clients that requested tokens.
type History struct {
	Token string
}

func (*History) wireType() string { return "history" }

func (m *History) codeFields(c *coder) { c.str("history", &m.Token) }

// CursorReason is the reason that a requested offset is out of range.
type CursorReason string

// Values of SubscribeCursorError.Reason.
const (
	CursorTooOld   CursorReason = "too_old"   // below the log start offset
	CursorInFuture CursorReason = "in_future" // above the high watermark
	CursorDiverged CursorReason = "diverged"  // records below the offset differ from those of the request's history
)

// SubscribeCursorError is the response to a request for an offset that is out of range.
type SubscribeCursorError struct {
	Reason    CursorReason
	Requested uint64
	// Available is the nearest valid offset: the log start offset, the high watermark or the point of divergence.
	Available uint64
	// StreamID is as in Subscribed. It is set only in response to Subscribe.
	StreamID string
}

func (*SubscribeCursorError) wireType() string { return "subscribe_cursor_error" }

func (m *SubscribeCursorError) codeFields(c *coder) {
	enum(c, "reason", &m.Reason, CursorTooOld, CursorInFuture, CursorDiverged)
	num(c, "requested", &m.Requested)
	num(c, "available", &m.Available)
	c.strOmitZero("stream_id", &m.StreamID)
}

// EventStreamHello is the first message on an event stream. It identifies the subscription.
type EventStreamHello struct {
	SubscriptionID uint64
}

func (*EventStreamHello) wireType() string { return "event_stream_hello" }

func (m *EventStreamHello) codeFields(c *coder) { num(c, "subscription_id", &m.SubscriptionID) }

// EventMessage is the legacy JSON form of one event. Current servers send binary batches instead.
type EventMessage struct {
	StreamScope
	Payload []byte
	Offset  Opt[uint64]
}

func (*EventMessage) wireType() string { return "event" }

func (m *EventMessage) codeFields(c *coder) {
	m.codeScope(c)
	c.bytes("payload", &m.Payload)
	numOpt(c, "offset", &m.Offset)
}

// EventBatchMessage is the legacy JSON form of an event batch. Current servers send binary batches instead.
type EventBatchMessage struct {
	StreamScope
	Payloads   Payloads
	BaseOffset Opt[uint64]
}

func (*EventBatchMessage) wireType() string { return "event_batch" }

func (m *EventBatchMessage) codeFields(c *coder) {
	m.codeScope(c)
	c.payloads(&m.Payloads)
	numOpt(c, "base_offset", &m.BaseOffset)
}

// ShardMoved is the final message on an event stream whose shard has moved to another server. It requires
// FeatureShardMoved.
type ShardMoved struct {
	SubscriptionID uint64
	// ResumeFrom is the offset at which to resubscribe. It is unset for a stream without offsets, and for a watch
	// whose shard was still accepting writes.
	ResumeFrom Opt[uint64]
	// NodeID and Addr are an optional hint about the new leader.
	NodeID     string
	Addr       string
	Generation uint64
}

func (*ShardMoved) wireType() string { return "shard_moved" }

func (m *ShardMoved) codeFields(c *coder) {
	num(c, "subscription_id", &m.SubscriptionID)
	numOpt(c, "resume_from", &m.ResumeFrom)
	c.strOmitZero("node_id", &m.NodeID)
	c.strOmitZero("addr", &m.Addr)
	num(c, "generation", &m.Generation)
}

// SubscriptionLagged is the final message on an event stream whose queue dropped events. It requires
// FeatureSubscriptionLagged and FlagOffsets.
type SubscriptionLagged struct {
	SubscriptionID uint64
	// ResumeFrom is the first offset that was dropped.
	ResumeFrom uint64
}

func (*SubscriptionLagged) wireType() string { return "subscription_lagged" }

func (m *SubscriptionLagged) codeFields(c *coder) {
	num(c, "subscription_id", &m.SubscriptionID)
	num(c, "resume_from", &m.ResumeFrom)
}

// StreamDeleted is the final message on an event stream whose stream was deleted. It requires FeatureStreamDeleted.
type StreamDeleted struct {
	SubscriptionID uint64
}

func (*StreamDeleted) wireType() string { return "stream_deleted" }

func (m *StreamDeleted) codeFields(c *coder) { num(c, "subscription_id", &m.SubscriptionID) }
