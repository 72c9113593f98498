package apitypes

// Account is the part of one node's resource that a tenant or a user holds.
type Account struct {
	NodeID   string `json:"node_id"`
	Resource string `json:"resource"` // a component of the memory budget, such as committed_offsets
	Tenant   string `json:"tenant_id"`
	// User is empty for a tenant's total.
	User       string `json:"user,omitempty"`
	UsedBytes  int64  `json:"used_bytes"`
	LimitBytes int64  `json:"limit_bytes"` // falls as others use more
	Rejected   bool   `json:"rejected"`    // it could not grow within the last minute
}

// Accounts lists the largest accounts of each node, with rejected ones first.
type Accounts struct {
	Items         []Account `json:"items"`
	NotResponding []string  `json:"not_responding,omitempty"` // nodes whose accounts are missing
}

// Release selects the account whose groups and transactional IDs are deleted.
type Release struct {
	Tenant string `json:"tenant_id"`
	// User is the user of an Account. NoUser instead selects what is charged to the tenant directly.
	User   string `json:"user,omitempty"`
	NoUser bool   `json:"no_user,omitempty"`
	// Force also deletes groups and transactional IDs that are in use, unless they are part of an open transaction.
	Force bool `json:"force,omitempty"`
	// TransactionalIDs selects only the transactional IDs, and leaves the groups and their offsets.
	TransactionalIDs bool `json:"transactional_ids,omitempty"`
}

// Released lists what an account held. It is complete only if UnavailableShards is 0.
type Released struct {
	DryRun bool           `json:"dry_run"`
	Items  []ReleasedItem `json:"items"`
	// UnavailableShards counts the shards that Items omits. Some of their objects may have been deleted.
	UnavailableShards int      `json:"unavailable_shards"`
	Errors            []string `json:"errors,omitempty"` // of up to 10 such shards
}

// ReleasedItem describes the objects of one kind that had the same result.
type ReleasedItem struct {
	Kind  string   `json:"kind"`           // such as "Kafka group" or "stream"
	Kept  string   `json:"kept,omitempty"` // the reason; empty if they were deleted, or would be without a dry run
	Count int      `json:"count"`
	Names []string `json:"names"` // up to 1,000, each cut to 512 bytes
}
