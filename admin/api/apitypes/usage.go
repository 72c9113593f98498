package apitypes

// Account is the part of one node's resource that a tenant or a user holds.
type Account struct {
	NodeID   string `json:"node_id"`
	Resource string `json:"resource"` // a component of the memory budget, such as committed_offsets
	Tenant   string `json:"tenant_id"`
	// User is a user, or an object with its own account, such as "cache shop/carts". It is empty for a tenant's total.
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
