package wire

// ackNames maps ack modes to their JSON names.
var ackNames = [...]string{AckNone: "none", AckPerMessage: "per_message", AckPerBatch: "per_batch"}

// String returns the JSON name of the ack mode.
func (a AckMode) String() string {
	if int(a) < len(ackNames) {
		return ackNames[a]
	}
	return "unknown"
}

// ackFields encodes or decodes a publish's request ID and ack mode. The ID is required if an ack is requested.
func ackFields(c *coder, id *Opt[uint64], mode *AckMode) {
	numOpt(c, "request_id", id)
	var name string
	if c.encoding && *mode != AckNone {
		name = mode.String()
	}
	enumOmitZero(c, "ack", &name, ackNames[:]...)
	if !c.encoding {
		for a, known := range ackNames {
			if name == known {
				*mode = AckMode(a)
			}
		}
		c.require(*mode == AckNone || id.Set, "request_id", FaultMissing)
	}
}

// shardOpt encodes or decodes the optional "shard" field. It ignores the field if FeatureExplicitShard is disabled.
func shardOpt(c *coder, shard *Opt[uint32]) {
	if !c.disabled.Has(FeatureExplicitShard) {
		numOpt(c, "shard", shard)
	}
}

// Publish is a request to append one record. Unless Ack is AckNone, the response is PublishOK or PublishError.
type Publish struct {
	StreamScope
	Payload []byte
	// Key is the routing key. Nil means no key, which differs from an empty key.
	Key []byte
	// RequestID is required unless Ack is AckNone.
	RequestID Opt[uint64]
	Ack       AckMode
	// Shard overrides routing by key. It requires FeatureExplicitShard.
	Shard Opt[uint32]
}

func (*Publish) wireType() string { return "publish" }

func (m *Publish) codeFields(c *coder) {
	m.codeScope(c)
	c.bytes("payload", &m.Payload)
	c.bytesOpt("key", &m.Key)
	ackFields(c, &m.RequestID, &m.Ack)
	shardOpt(c, &m.Shard)
}

// PublishBatch is like Publish for several records that share one key and one response.
type PublishBatch struct {
	StreamScope
	Payloads Payloads
	// Key is the routing key. Nil means no key, which differs from an empty key.
	Key []byte
	// RequestID is required unless Ack is AckNone.
	RequestID Opt[uint64]
	Ack       AckMode
	// Shard overrides routing by key. It requires FeatureExplicitShard.
	Shard Opt[uint32]
}

func (*PublishBatch) wireType() string { return "publish_batch" }

func (m *PublishBatch) codeFields(c *coder) {
	m.codeScope(c)
	c.payloads(&m.Payloads)
	c.bytesOpt("key", &m.Key)
	ackFields(c, &m.RequestID, &m.Ack)
	shardOpt(c, &m.Shard)
}

// PublishIdempotent is a request to append a batch that is deduplicated by producer ID and sequence number. The
// response is PublishOK, PublishError or PublishRefused.
type PublishIdempotent struct {
	StreamScope
	Payloads Payloads
	// Key is the routing key. Nil means no key, which differs from an empty key.
	Key        []byte
	RequestID  uint64
	ProducerID uint64
	// Sequence numbers the batches of one producer and shard, starting at 0.
	Sequence uint64
	// Shard overrides routing by key. It requires FeatureExplicitShard.
	Shard Opt[uint32]
}

func (*PublishIdempotent) wireType() string { return "publish_idempotent" }

func (m *PublishIdempotent) codeFields(c *coder) {
	m.codeScope(c)
	c.payloads(&m.Payloads)
	c.bytesOpt("key", &m.Key)
	num(c, "request_id", &m.RequestID)
	num(c, "producer_id", &m.ProducerID)
	num(c, "sequence", &m.Sequence)
	shardOpt(c, &m.Shard)
}

// PublishIf is a request to append a batch only if the shard's next offset is ExpectedOffset. The response is
// PublishOK, PublishRefused, NotLeader or Error.
type PublishIf struct {
	StreamScope
	Payloads Payloads
	// Key is the routing key. Nil means no key, which differs from an empty key.
	Key            []byte
	ExpectedOffset uint64
	RequestID      uint64
	// History is as in Subscribe, for ExpectedOffset. If it is set, the response has a token.
	History Opt[string]
	// Shard overrides routing by key. It requires FeatureExplicitShard.
	Shard Opt[uint32]
}

func (*PublishIf) wireType() string { return "publish_if" }

func (m *PublishIf) codeFields(c *coder) {
	m.codeScope(c)
	c.payloads(&m.Payloads)
	c.bytesOpt("key", &m.Key)
	num(c, "expected_offset", &m.ExpectedOffset)
	c.strOpt("history", &m.History)
	num(c, "request_id", &m.RequestID)
	shardOpt(c, &m.Shard)
}

// ProducerInit is a request for an idempotent producer ID. The response is ProducerInitOK.
type ProducerInit struct {
	// StreamScope is optional, and upstream clients omit it. If it names a stream, the caller must be allowed to
	// publish there. Some upstream servers require it.
	StreamScope
	RequestID uint64
}

func (*ProducerInit) wireType() string { return "producer_init" }

func (m *ProducerInit) codeFields(c *coder) {
	c.strOmitZero("tenant_id", &m.TenantID)
	c.strOmitZero("namespace", &m.Namespace)
	c.strOmitZero("stream", &m.Stream)
	num(c, "request_id", &m.RequestID)
}

// ProducerInitOK is the response to ProducerInit.
type ProducerInitOK struct {
	RequestID  uint64
	ProducerID uint64
}

func (*ProducerInitOK) wireType() string { return "producer_init_ok" }

func (m *ProducerInitOK) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	num(c, "producer_id", &m.ProducerID)
}

// PublishOK is the JSON response to a successful publish.
type PublishOK struct {
	RequestID uint64
	// Offset is the offset of the first record. It requires FlagAckOffset.
	Offset Opt[uint64]
	// History is a token that covers the records, if a PublishIf asked for one.
	History string
}

func (*PublishOK) wireType() string { return "publish_ok" }

func (m *PublishOK) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	numOpt(c, "offset", &m.Offset)
	c.strOmitZero("history", &m.History)
}

// PublishError is the JSON response to a failed publish.
type PublishError struct {
	RequestID uint64
	Failure
}

func (*PublishError) wireType() string { return "publish_error" }

func (m *PublishError) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	m.codeFailure(c)
}

// RefusedReason is the reason that an idempotent or conditional publish was rejected.
type RefusedReason string

// Values of PublishRefused.Reason.
const (
	RefusedSequenceGap     RefusedReason = "sequence_gap"     // the sequence is greater than Expected
	RefusedUnknownProducer RefusedReason = "unknown_producer" // the producer is unknown and the sequence is not 0
	RefusedSequenceExpired RefusedReason = "sequence_expired" // the sequence is older than the deduplication window
	RefusedSequenceReused  RefusedReason = "sequence_reused"  // the sequence was already used for different payloads
	RefusedNotLeader       RefusedReason = "not_leader"       // NodeID and Addr identify the leader
	RefusedOffsetMismatch  RefusedReason = "offset_mismatch"  // the expected offset differs from Tail
)

// PublishRefused is the response when the precondition of an idempotent or conditional write fails. Nothing was
// written.
type PublishRefused struct {
	RequestID uint64
	Reason    RefusedReason
	// Expected is the next sequence, with RefusedSequenceGap.
	Expected uint64
	// Tail is the shard's next offset, with RefusedOffsetMismatch.
	Tail uint64
	// NodeID and Addr identify the leader, with RefusedNotLeader. Addr may be empty.
	NodeID  string
	Addr    string
	Message string
}

func (*PublishRefused) wireType() string { return "publish_refused" }

func (m *PublishRefused) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	if c.encoding {
		m.writeReason(c)
	} else {
		m.readReason(c)
	}
	c.str("message", &m.Message)
}

func (m *PublishRefused) writeReason(c *coder) {
	switch m.Reason {
	case RefusedSequenceGap:
		c.object("reason", func(c *coder) { c.encodeTaggedNumber("sequence_gap", "expected", m.Expected) })
	case RefusedOffsetMismatch:
		c.object("reason", func(c *coder) { c.encodeTaggedNumber("offset_mismatch", "tail", m.Tail) })
	case RefusedNotLeader:
		c.object("reason", func(c *coder) { c.object("not_leader", m.codeLeader) })
	default:
		reason := string(m.Reason)
		c.str("reason", &reason)
	}
}

func (m *PublishRefused) codeLeader(c *coder) {
	c.str("node_id", &m.NodeID)
	c.strOmitZero("addr", &m.Addr)
}

func (m *PublishRefused) readReason(c *coder) {
	tag, value, ok := c.decodeUnion("reason")
	if !ok {
		c.fail("reason", FaultMissing)
		return
	}
	m.Reason = RefusedReason(tag)
	var describe func(*coder)
	switch m.Reason {
	case RefusedSequenceGap:
		describe = func(c *coder) { num(c, "expected", &m.Expected) }
	case RefusedOffsetMismatch:
		describe = func(c *coder) { num(c, "tail", &m.Tail) }
	case RefusedNotLeader:
		describe = m.codeLeader
	case RefusedUnknownProducer, RefusedSequenceExpired, RefusedSequenceReused:
	default:
		c.fail("reason", FaultField)
	}
	if (describe != nil) != (value != nil) {
		c.fail("reason", FaultField)
	} else if describe != nil {
		c.decodeObject("reason", value, &coder{}, describe)
	}
}

// requestsAck reports whether the message has an "ack" field other than "none".
func (c *coder) requestsAck() bool {
	v := c.find("ack")
	return v != nil && (v[0] != '"' || string(unquoteBytes(v)) != ackNames[AckNone])
}
