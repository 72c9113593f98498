package wire

// PublishOnce is a request to append one record, unless the shard remembers a record with the same key and ID. It
// requires FeaturePublishOnce. The response is PublishOnceOK, NotLeader or Error.
type PublishOnce struct {
	StreamScope
	ID []byte
	// Record is the result of Record.Encode.
	Record    []byte
	RequestID uint64
	// Shard overrides the stream's partitioner, which uses the record's key or, without one, MappingJumpHash of the ID.
	Shard Opt[uint32]
	// Shards is the number of shards among which the client chose Shard. If the stream has more, the request fails with
	// ReasonShardsAdded.
	Shards Opt[uint32]
}

func (*PublishOnce) wireType() string { return "publish_once" }

func (m *PublishOnce) codeFields(c *coder) {
	m.codeScope(c)
	c.bytes("id", &m.ID)
	c.bytes("record", &m.Record)
	num(c, "request_id", &m.RequestID)
	numOpt(c, "shard", &m.Shard)
	numOpt(c, "shards", &m.Shards)
}

// PublishOnceOK is the response to PublishOnce. It is sent once the record is committed.
type PublishOnceOK struct {
	RequestID uint64
	Shard     uint32
	Offset    uint64
	// Duplicate means that an earlier request has stored the record at Offset.
	Duplicate bool
}

func (*PublishOnceOK) wireType() string { return "publish_once_ok" }

func (m *PublishOnceOK) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	num(c, "shard", &m.Shard)
	num(c, "offset", &m.Offset)
	c.boolean("duplicate", &m.Duplicate)
}
