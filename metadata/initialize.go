package metadata

// InitializeTenant atomically performs a tenant's one-time setup. It creates the tenant and a signing key if they are
// missing, and stores the initial access rules, which may grant any permission. Repeating it fails with
// ConflictInitialized.
type InitializeTenant struct {
	Name        string
	DisplayName string // empty leaves it unchanged
	Key         NewSigningKey
	Policies    []Policy // the Tenant field of each rule is ignored
	Groupings   []Grouping
	Issuers     []Issuer
}

func (InitializeTenant) command() {}
