package apitypes

// Tenant describes a tenant.
type Tenant struct {
	TenantID     string `json:"tenant_id"`
	DisplayName  string `json:"display_name"`
	Bootstrapped bool   `json:"bootstrapped,omitempty" jsonschema_description:"Whether the tenant was initialized through the bootstrap listener."`
}

// TenantRequest is a request to create a tenant.
type TenantRequest struct {
	TenantID    string `json:"tenant_id" jsonschema_description:"1 to 128 characters from A-Z a-z 0-9 . _ -, starting with a letter or digit."`
	DisplayName string `json:"display_name,omitempty" jsonschema:"maxLength=256"`
}

// Namespace describes a namespace.
type Namespace struct {
	TenantID    string `json:"tenant_id"`
	Namespace   string `json:"namespace"`
	DisplayName string `json:"display_name"`
}

// NamespaceRequest is a request to create a namespace.
type NamespaceRequest struct {
	Namespace   string `json:"namespace" jsonschema_description:"1 to 128 characters from A-Z a-z 0-9 . _ -, starting with a letter or digit."`
	DisplayName string `json:"display_name,omitempty" jsonschema:"maxLength=256"`
}
