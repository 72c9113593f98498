package wire

// CachePut is a request to set a key. The response is CacheOK, or OK if there is no request ID.
type CachePut struct {
	CacheScope
	Key       string
	Value     []byte
	RequestID Opt[uint64]
	// TTLMillis is the value's time to live. If unset, it is encoded as null and the value never expires.
	TTLMillis Opt[uint64]
}

func (*CachePut) wireType() string { return "cache_put" }

func (m *CachePut) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	c.bytes("value", &m.Value)
	numOpt(c, "request_id", &m.RequestID)
	if c.encoding && !m.TTLMillis.Set {
		c.key("ttl_ms")
		c.dst = append(c.dst, "null"...)
	}
	numOpt(c, "ttl_ms", &m.TTLMillis)
}

// CacheGet is a request to read a key. The response is CacheValue.
type CacheGet struct {
	CacheScope
	Key       string
	RequestID Opt[uint64]
}

func (*CacheGet) wireType() string { return "cache_get" }

func (m *CacheGet) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	numOpt(c, "request_id", &m.RequestID)
}

// CacheDelete is a request to delete a key. The response is a CacheValue with the deleted value.
type CacheDelete struct {
	CacheScope
	Key       string
	RequestID Opt[uint64]
}

func (*CacheDelete) wireType() string { return "cache_delete" }

func (m *CacheDelete) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	numOpt(c, "request_id", &m.RequestID)
}

// Condition is the precondition of a CachePutIf: the key is absent, or it has a given version.
type Condition struct {
	// Absent requires that the key has no unexpired entry. Version is then ignored.
	Absent  bool
	Version uint64
}

// CachePutIf is a compare-and-set request. The response is CacheConditionResult.
type CachePutIf struct {
	CacheScope
	Key       string
	Value     []byte
	TTLMillis Opt[uint64]
	Condition Condition
	RequestID uint64
}

func (*CachePutIf) wireType() string { return "cache_put_if" }

func (m *CachePutIf) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	c.bytes("value", &m.Value)
	numOpt(c, "ttl_ms", &m.TTLMillis)
	switch {
	case c.encoding && m.Condition.Absent:
		absent := "absent"
		c.str("condition", &absent)
	case c.encoding:
		c.encodeTaggedNumber("condition", "version", m.Condition.Version)
	default:
		tag, n := c.decodeNumberUnion("condition", "version", "absent")
		c.require(tag != "", "condition", FaultMissing)
		m.Condition = Condition{Absent: tag == "absent", Version: n}
	}
	num(c, "request_id", &m.RequestID)
}

// CacheDeleteIf is a request to delete a key if it has the given version. The response is CacheConditionResult.
type CacheDeleteIf struct {
	CacheScope
	Key       string
	Version   uint64
	RequestID uint64
}

func (*CacheDeleteIf) wireType() string { return "cache_delete_if" }

func (m *CacheDeleteIf) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	num(c, "version", &m.Version)
	num(c, "request_id", &m.RequestID)
}

// CacheOK is the success response to CachePut and to queue group requests that return no data.
type CacheOK struct {
	RequestID uint64
}

func (*CacheOK) wireType() string { return "cache_ok" }

func (m *CacheOK) codeFields(c *coder) { num(c, "request_id", &m.RequestID) }

// CacheValue is the response to CacheGet and CacheDelete.
type CacheValue struct {
	CacheScope
	Key string
	// Value is nil, encoded as null, if the key does not exist.
	Value     []byte
	RequestID Opt[uint64]
	// Version is the version of the entry that a get found. It requires FeatureCacheConditional.
	Version Opt[uint64]
}

func (*CacheValue) wireType() string { return "cache_value" }

func (m *CacheValue) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	c.bytesNullable("value", &m.Value)
	numOpt(c, "request_id", &m.RequestID)
	numOpt(c, "version", &m.Version)
}

// CacheConditionResult is the response to CachePutIf and CacheDeleteIf, whether or not the condition held.
type CacheConditionResult struct {
	Applied bool
	// Version is the entry's version after the request. It is unset if the key does not exist.
	Version   Opt[uint64]
	RequestID uint64
}

func (*CacheConditionResult) wireType() string { return "cache_condition_result" }

func (m *CacheConditionResult) codeFields(c *coder) {
	c.boolean("applied", &m.Applied)
	numOpt(c, "version", &m.Version)
	num(c, "request_id", &m.RequestID)
}

// CacheWatch is a request to stream the changes to a key, or to a key prefix within one shard. The response is
// CacheWatchStarted, SubscribeCursorError, NotLeader or Error.
type CacheWatch struct {
	CacheScope
	// Exactly one of Key and Prefix must be set. An empty prefix matches the whole shard.
	Key    Opt[string]
	Prefix Opt[string]
	// Shard is used only with Prefix.
	Shard Opt[uint32]
	// FromOffset is the offset of the first change to send. If unset, only new changes are sent.
	FromOffset Opt[uint64]
	// Retained requests the current values before any changes. It cannot be combined with FromOffset.
	Retained bool
	// SubscriptionID is assigned by the server if unset.
	SubscriptionID Opt[uint64]
	// History is as in Subscribe, for FromOffset.
	History Opt[string]
}

func (*CacheWatch) wireType() string { return "cache_watch" }

func (m *CacheWatch) codeFields(c *coder) {
	m.codeScope(c)
	c.strOpt("key", &m.Key)
	c.strOpt("prefix", &m.Prefix)
	c.require(m.Key.Set != m.Prefix.Set, "key", FaultExclusive)
	numOpt(c, "shard", &m.Shard)
	numOpt(c, "from_offset", &m.FromOffset)
	c.booleanOmitZero("retained", &m.Retained)
	c.require(!m.Retained || !m.FromOffset.Set, "retained", FaultExclusive)
	numOpt(c, "subscription_id", &m.SubscriptionID)
	c.strOpt("history", &m.History)
}

// CacheWatchStarted is the success response to CacheWatch.
type CacheWatchStarted struct {
	SubscriptionID uint64
	// ResumeOffset is where live delivery starts.
	ResumeOffset uint64
	// Resnapshot is true if the requested offset was compacted away, so the current values are sent instead.
	Resnapshot bool
	// RetainedCount is the number of current values that will be sent. It is set only if they were requested.
	RetainedCount Opt[uint64]
	// History is as in Subscribed.
	History string
	// CacheID distinguishes caches that were created under the same name. It is an extension, and is sent with History.
	CacheID string
}

func (*CacheWatchStarted) wireType() string { return "cache_watch_started" }

func (m *CacheWatchStarted) codeFields(c *coder) {
	num(c, "subscription_id", &m.SubscriptionID)
	num(c, "resume_offset", &m.ResumeOffset)
	c.booleanOrZero("resnapshot", &m.Resnapshot)
	numOpt(c, "retained_count", &m.RetainedCount)
	c.strOmitZero("history", &m.History)
	c.strOmitZero("cache_id", &m.CacheID)
}

// CacheEvent reports one change on a watch's event stream.
type CacheEvent struct {
	Key string
	// Value is nil if the key was deleted.
	Value  []byte
	Offset uint64
	// ExpiresAtMillis is the expiry time in Unix milliseconds, or 0 if the value never expires.
	ExpiresAtMillis uint64
	// Version is the version of a put. It is an extension; if it is 0, the version is Offset.
	Version uint64
}

func (*CacheEvent) wireType() string { return "cache_event" }

func (m *CacheEvent) codeFields(c *coder) {
	c.str("key", &m.Key)
	c.bytesOpt("value", &m.Value)
	num(c, "offset", &m.Offset)
	numOmitZero(c, "expires_at_millis", &m.ExpiresAtMillis)
	numOmitZero(c, "version", &m.Version)
}

// CacheWatchLagged is the final message of a watch whose queue overflowed.
type CacheWatchLagged struct {
	// ResumeFrom is the offset of the first dropped change.
	ResumeFrom uint64
}

func (*CacheWatchLagged) wireType() string { return "cache_watch_lagged" }

func (m *CacheWatchLagged) codeFields(c *coder) { num(c, "resume_from", &m.ResumeFrom) }

// CacheWatchProgress advances the position of a watch past changes to other keys. It requires FeatureProgress.
type CacheWatchProgress struct {
	// ResumeFrom is an offset below which the watch has received all its changes.
	ResumeFrom uint64
}

func (*CacheWatchProgress) wireType() string { return "cache_watch_progress" }

func (m *CacheWatchProgress) codeFields(c *coder) { num(c, "resume_from", &m.ResumeFrom) }

// CounterAdd is a request to add Delta to a counter. The response is a CounterValue with the new total.
type CounterAdd struct {
	CacheScope
	Key       string
	Delta     int64
	RequestID uint64
}

func (*CounterAdd) wireType() string { return "counter_add" }

func (m *CounterAdd) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	c.signed("delta", &m.Delta)
	num(c, "request_id", &m.RequestID)
}

// CounterGet is a request to read a counter. The response is CounterValue.
type CounterGet struct {
	CacheScope
	Key       string
	RequestID uint64
}

func (*CounterGet) wireType() string { return "counter_get" }

func (m *CounterGet) codeFields(c *coder) {
	m.codeScope(c)
	c.str("key", &m.Key)
	num(c, "request_id", &m.RequestID)
}

// CounterValue is the response to CounterAdd and CounterGet.
type CounterValue struct {
	// Value is absent for a counter that was never written.
	Value     Opt[int64]
	RequestID uint64
}

func (*CounterValue) wireType() string { return "counter_value" }

func (m *CounterValue) codeFields(c *coder) {
	c.signedOpt("value", &m.Value)
	num(c, "request_id", &m.RequestID)
}
