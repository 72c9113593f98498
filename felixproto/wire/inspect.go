package wire

// ShardInspect is a request for a server's local view of one shard. It is never forwarded. The response is
// ShardInspectInfo.
type ShardInspect struct {
	TenantID  string
	Namespace string
	Name      string
	Kind      ObjectKind
	Shard     uint32
	RequestID uint64
}

func (*ShardInspect) wireType() string { return "shard_inspect" }

func (m *ShardInspect) codeFields(c *coder) {
	c.str("tenant_id", &m.TenantID)
	c.str("namespace", &m.Namespace)
	c.str("name", &m.Name)
	enum(c, "kind", &m.Kind, KindStream, KindCache)
	num(c, "shard", &m.Shard)
	num(c, "request_id", &m.RequestID)
}

// ShardInspectInfo is the response to ShardInspect. Clients must accept unknown roles, phases, states and reasons.
type ShardInspectInfo struct {
	RequestID uint64
	View      ShardView
}

// ShardView is one server's view of one shard.
type ShardView struct {
	// NodeID is empty on a standalone server.
	NodeID string
	// Shards is the shard count of the stream or cache, or 0 if this server does not know it.
	Shards uint32
	// Role is leader, follower or none.
	Role string
	// Phase is unassigned, opening, fencing, active, draining, closed or failed.
	Phase string
	// Serving is true if this server accepts writes for the shard. Otherwise Reason is a machine-readable cause and
	// Detail a human-readable one.
	Serving bool
	Reason  string
	Detail  string
	// Generation is the leader epoch of this server's replica.
	Generation Opt[uint64]
	Assignment Opt[ViewAssignment]
	// Fence is set while a new leader waits for its replicas to accept its generation.
	Fence Opt[ViewFence]
	Lease Opt[ViewLease]
	// Tail is the replica's log end offset, and Committed is its high watermark.
	Tail               Opt[uint64]
	Committed          Opt[uint64]
	AcceptedGeneration Opt[uint64]
	// Replicas is the leader's view of the other replicas.
	Replicas []ViewReplica
}

// ViewAssignment is a shard's assigned leader and replica set.
type ViewAssignment struct {
	Generation uint64
	Leader     string
	// Replicas excludes the leader.
	Replicas []string
	Draining bool
	// Successor is the target node of a shard move in progress, or empty.
	Successor string
}

// ViewFence lists the replicas that have accepted a new leader's generation (Took) and those that have not (Pending).
type ViewFence struct {
	Took          []string
	Pending       []string
	Attempts      uint32
	RetryInMillis Opt[uint64]
}

// ViewLease is the state of the server's leadership lease.
type ViewLease struct {
	Held            bool
	RemainingMillis uint64
}

// ViewReplica is one replica as the leader sees it.
type ViewReplica struct {
	NodeID string
	// Role is follower or learner.
	Role       string
	NextOffset Opt[uint64]
	// Lag is in records.
	Lag   Opt[uint64]
	Fence Opt[bool]
	State string
	// Halted is the reason that replication to this replica stopped, or empty.
	Halted string
}

func (*ShardInspectInfo) wireType() string { return "shard_inspect_info" }

func (m *ShardInspectInfo) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	c.object("view", m.View.codeFields)
}

func (v *ShardView) codeFields(c *coder) {
	c.str("node_id", &v.NodeID)
	num(c, "shards", &v.Shards)
	c.str("role", &v.Role)
	c.str("phase", &v.Phase)
	c.boolean("serving", &v.Serving)
	c.strOmitZero("reason", &v.Reason)
	c.strOmitZero("detail", &v.Detail)
	numOpt(c, "generation", &v.Generation)
	if c.present("assignment", &v.Assignment.Set) {
		c.object("assignment", v.Assignment.Value.codeFields)
	}
	if c.present("fence", &v.Fence.Set) {
		c.object("fence", v.Fence.Value.codeFields)
	}
	if c.present("lease", &v.Lease.Set) {
		c.object("lease", v.Lease.Value.codeFields)
	}
	numOpt(c, "tail", &v.Tail)
	numOpt(c, "committed", &v.Committed)
	numOpt(c, "accepted_generation", &v.AcceptedGeneration)
	listOmitZero(c, "replicas", &v.Replicas, func(c *coder, r *ViewReplica) { r.codeFields(c) })
}

func (a *ViewAssignment) codeFields(c *coder) {
	num(c, "generation", &a.Generation)
	c.str("leader", &a.Leader)
	c.strings("replicas", &a.Replicas)
	c.booleanOmitZero("draining", &a.Draining)
	c.strOmitZero("successor", &a.Successor)
}

func (f *ViewFence) codeFields(c *coder) {
	c.strings("took", &f.Took)
	c.strings("pending", &f.Pending)
	num(c, "attempts", &f.Attempts)
	numOpt(c, "retry_in_ms", &f.RetryInMillis)
}

func (l *ViewLease) codeFields(c *coder) {
	c.boolean("held", &l.Held)
	num(c, "remaining_ms", &l.RemainingMillis)
}

func (r *ViewReplica) codeFields(c *coder) {
	c.str("node_id", &r.NodeID)
	c.str("role", &r.Role)
	numOpt(c, "next_offset", &r.NextOffset)
	numOpt(c, "lag", &r.Lag)
	c.booleanOpt("fence", &r.Fence)
	c.str("state", &r.State)
	c.strOmitZero("halted", &r.Halted)
}

// SubscriptionsList is a request for one page of the server's subscriptions. The response is SubscriptionsListInfo.
type SubscriptionsList struct {
	RequestID uint64
	Filter    Opt[SubscriptionFilter]
	// Limit is the page size, or 0 for the server's default.
	Limit  uint32
	Cursor Opt[SubscriptionCursor]
}

// SubscriptionFilter selects the subscriptions that match every field that is set.
type SubscriptionFilter struct {
	TenantID  Opt[string]
	Namespace Opt[string]
	Stream    Opt[string]
	Shard     Opt[uint32]
	Principal Opt[string]
	// Dropping selects subscriptions by whether they have dropped events.
	Dropping Opt[bool]
}

// SubscriptionCursor is a pagination cursor that identifies the last subscription of a page.
type SubscriptionCursor struct {
	StreamScope
	Shard        uint32
	SubscriberID uint64
}

func (*SubscriptionsList) wireType() string { return "subscriptions_list" }

func (m *SubscriptionsList) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	if c.present("filter", &m.Filter.Set) {
		c.object("filter", m.Filter.Value.codeFields)
	}
	numOmitZero(c, "limit", &m.Limit)
	if c.present("cursor", &m.Cursor.Set) {
		c.object("cursor", m.Cursor.Value.codeFields)
	}
}

func (f *SubscriptionFilter) codeFields(c *coder) {
	c.strOpt("tenant_id", &f.TenantID)
	c.strOpt("namespace", &f.Namespace)
	c.strOpt("stream", &f.Stream)
	numOpt(c, "shard", &f.Shard)
	c.strOpt("principal", &f.Principal)
	c.booleanOpt("dropping", &f.Dropping)
}

func (s *SubscriptionCursor) codeFields(c *coder) {
	s.codeScope(c)
	num(c, "shard", &s.Shard)
	num(c, "subscriber_id", &s.SubscriberID)
}

// SubscriptionsListInfo is the response to SubscriptionsList.
type SubscriptionsListInfo struct {
	RequestID     uint64
	NodeID        string
	Subscriptions []SubscriptionView
	// NextCursor is set if there are more pages.
	NextCursor Opt[SubscriptionCursor]
}

// SubscriptionView describes a subscription's owner, queue and position.
type SubscriptionView struct {
	StreamScope
	Shard          uint32
	SubscriberID   uint64
	SubscriptionID uint64
	Connection     Opt[uint64]
	// Peer and Principal are empty if they are not known.
	Peer      string
	Principal string
	// Policy is block, drop_new or drop_old.
	Policy   string
	Depth    uint64
	Capacity uint64
	Dropped  uint64
	Position Opt[uint64]
	Tail     uint64
	// AgeMillis is how long ago the subscription began.
	AgeMillis uint64
}

func (*SubscriptionsListInfo) wireType() string { return "subscriptions_list_info" }

func (m *SubscriptionsListInfo) codeFields(c *coder) {
	num(c, "request_id", &m.RequestID)
	c.str("node_id", &m.NodeID)
	list(c, "subscriptions", &m.Subscriptions, func(c *coder, s *SubscriptionView) { s.codeFields(c) })
	if c.present("next_cursor", &m.NextCursor.Set) {
		c.object("next_cursor", m.NextCursor.Value.codeFields)
	}
}

func (s *SubscriptionView) codeFields(c *coder) {
	s.codeScope(c)
	num(c, "shard", &s.Shard)
	num(c, "subscriber_id", &s.SubscriberID)
	numOrZero(c, "subscription_id", &s.SubscriptionID)
	numOpt(c, "connection", &s.Connection)
	c.strOmitZero("peer", &s.Peer)
	c.strOmitZero("principal", &s.Principal)
	c.str("policy", &s.Policy)
	num(c, "depth", &s.Depth)
	num(c, "capacity", &s.Capacity)
	num(c, "dropped", &s.Dropped)
	numOpt(c, "position", &s.Position)
	num(c, "tail", &s.Tail)
	num(c, "age_ms", &s.AgeMillis)
}
