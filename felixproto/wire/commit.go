package wire

// ChangeOp is the type of a state change: put or delete.
type ChangeOp string

// State change operations.
const (
	ChangePut    ChangeOp = "put"
	ChangeDelete ChangeOp = "delete"
)

// Change sets or deletes one key in an entity's state.
type Change struct {
	Op  ChangeOp
	Key string
	// Value is used only with ChangePut.
	Value []byte
}

// Commit is a request to atomically append an event and update an entity's key-value state. The response is CommitOK,
// PublishRefused, NotLeader or Error.
type Commit struct {
	StreamScope
	// EntityKey identifies the entity and selects the shard, like a publish key.
	EntityKey []byte
	Event     []byte
	Changes   []Change
	RequestID uint64
	// ExpectedOffset, if set, must equal the shard's next offset. It requires FeaturePublishConditional.
	ExpectedOffset Opt[uint64]
	// History is as in Subscribe, for ExpectedOffset. If it is set, the response has a token.
	History Opt[string]
	// Shard overrides routing by EntityKey. It requires FeatureExplicitShard. Entity state is stored per shard.
	Shard Opt[uint32]
}

func (*Commit) wireType() string { return "commit" }

func (m *Commit) codeFields(c *coder) {
	m.codeScope(c)
	c.bytes("entity_key", &m.EntityKey)
	c.bytes("event", &m.Event)
	listOmitZero(c, "changes", &m.Changes, func(c *coder, ch *Change) {
		enum(c, "op", &ch.Op, ChangePut, ChangeDelete)
		c.str("key", &ch.Key)
		if ch.Op == ChangePut {
			c.bytes("value", &ch.Value)
		}
	})
	num(c, "request_id", &m.RequestID)
	numOpt(c, "expected_offset", &m.ExpectedOffset)
	c.strOpt("history", &m.History)
	shardOpt(c, &m.Shard)
}

// CommitOK is the success response to Commit.
type CommitOK struct {
	RequestID uint64
	Offset    uint64
	// History is a token that covers the commit, if the request asked for one.
	History string
}

func (*CommitOK) wireType() string { return "commit_ok" }

func (m *CommitOK) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	num(c, "offset", &m.Offset)
	c.strOmitZero("history", &m.History)
}

// StateGet is a request to read one key of an entity's state. The response is StateValue, NotLeader or Error.
type StateGet struct {
	StreamScope
	EntityKey []byte
	Key       string
	RequestID uint64
	// History, if set, requests a history token. Its value is ignored.
	History Opt[string]
	// Shard overrides routing by EntityKey. It requires FeatureExplicitShard.
	Shard Opt[uint32]
}

func (*StateGet) wireType() string { return "state_get" }

func (m *StateGet) codeFields(c *coder) {
	m.codeScope(c)
	c.bytes("entity_key", &m.EntityKey)
	c.str("key", &m.Key)
	c.strOpt("history", &m.History)
	num(c, "request_id", &m.RequestID)
	shardOpt(c, &m.Shard)
}

// StateValue is the response to StateGet.
type StateValue struct {
	// Value is nil, encoded as null, if the key does not exist.
	Value []byte
	// Version is the offset of the commit that wrote the value. AsOf is the offset of the last commit applied.
	Version   Opt[uint64]
	AsOf      Opt[uint64]
	RequestID uint64
	// History is a token that covers AsOf, if the request asked for one.
	History string
}

func (*StateValue) wireType() string { return "state_value" }

func (m *StateValue) codeFields(c *coder) {
	c.bytesNullable("value", &m.Value)
	numOpt(c, "version", &m.Version)
	numOpt(c, "as_of", &m.AsOf)
	c.strOmitZero("history", &m.History)
	num(c, "request_id", &m.RequestID)
}
