package apitypes

// Policy allows a subject to perform an action on an object.
type Policy struct {
	Subject string `json:"subject" jsonschema_description:"A principal, role or group."`
	Object  string `json:"object" jsonschema_description:"tenant:T, namespace:T/N, stream:T/N/S, cache:T/N/C, group:T/N/S/G, kafka-TYPE:T/NAME, cluster:* or node:ID."`
	Action  string `json:"action" jsonschema_description:"For a Kafka ACL: [deny ]kafka.OPERATION[ from HOST]."`
}

// Explanation is an authorization decision and its cause.
type Explanation struct {
	Subject    string  `json:"subject"`
	Permission string  `json:"permission"`
	Host       string  `json:"host"`
	Allowed    bool    `json:"allowed"`
	Rule       *Policy `json:"rule,omitempty" jsonschema_description:"The policy that allows or denies, if there is one."`
	Note       string  `json:"note,omitempty" jsonschema_description:"What the decision assumes about a person's groups, or that only ACLs apply."`
}

// Grouping assigns a role to a principal, a group or another role.
type Grouping struct {
	User string `json:"user" jsonschema_description:"A principal, group or role."`
	Role string `json:"role"`
}

// Key identifies a signing key.
type Key struct {
	ID string `json:"kid"`
}

// Keys lists the IDs of a tenant's signing keys.
type Keys struct {
	Current   string   `json:"current,omitempty" jsonschema_description:"The key that signs new tokens. Omitted if the tenant has none."`
	Verifying []string `json:"verifying" jsonschema_description:"Keys that are used only to verify tokens."`
}

// KeySet is a tenant's JSON Web Key Set (RFC 7517).
type KeySet struct {
	Keys []PublicKey `json:"keys" jsonschema_description:"The current signing key is listed first."`
}

// PublicKey is an Ed25519 public key in JSON Web Key format (RFC 8037).
type PublicKey struct {
	Type      string `json:"kty" jsonschema:"enum=OKP"`
	Curve     string `json:"crv" jsonschema:"enum=Ed25519"`
	Algorithm string `json:"alg" jsonschema:"enum=EdDSA"`
	Use       string `json:"use" jsonschema:"enum=sig"`
	ID        string `json:"kid"`
	Public    string `json:"x" jsonschema_description:"The 32-byte public key, base64url-encoded."`
}

// InitializeRequest is a request to set up a tenant's first administrators and access rules.
type InitializeRequest struct {
	DisplayName string     `json:"display_name" jsonschema:"maxLength=256"`
	Admins      []string   `json:"initial_admin_principals" jsonschema_description:"Principals to assign to role:tenant-admin. At least one is required."`
	Policies    []Policy   `json:"policies,omitempty" jsonschema_description:"Initial policies. They may grant permissions on cluster:* and node:ID."`
	Groupings   []Grouping `json:"groupings,omitempty"`
	Issuers     []Issuer   `json:"idp_issuers,omitempty"`
}

// Initialized is the response to an InitializeRequest.
type Initialized struct {
	TenantID  string `json:"tenant_id"`
	KeyID     string `json:"kid"`
	KeySetURL string `json:"jwks_url"`
}

// DevTokenRequest is a request for a development token.
type DevTokenRequest struct {
	Principal string `json:"principal" jsonschema_description:"The principal, as named in policies and groupings."`
	TokenRequest
}

// TokenRequest selects a token's audience and permissions. A nil list restricts nothing, and an empty list matches
// nothing.
type TokenRequest struct {
	Audience    *string  `json:"audience,omitempty" jsonschema:"enum=felix-broker,enum=felix-controlplane" jsonschema_description:"Defaults to felix-broker."`
	Requested   []string `json:"requested,omitzero" jsonschema_description:"Restricts the token to these actions."`
	Resources   []string `json:"resources,omitzero" jsonschema_description:"Restricts the token to these objects."`
	Permissions []string `json:"permissions,omitzero" jsonschema_description:"Restricts the token to these action:object pairs. Requires requested to be an empty list."`
}

// ClientCredentials is the form of a client credentials grant (RFC 6749, section 4.4).
type ClientCredentials struct {
	Grant  string `json:"grant_type" jsonschema:"enum=client_credentials"`
	Scope  string `json:"scope,omitempty" jsonschema:"enum=felix-broker,enum=felix-controlplane" jsonschema_description:"The token's audience. Defaults to felix-broker."`
	User   string `json:"client_id,omitempty" jsonschema_description:"A user's name, instead of basic authentication."`
	Secret string `json:"client_secret,omitempty"`
}

// OAuthToken is the response to ClientCredentials.
type OAuthToken struct {
	Token     string `json:"access_token"`
	Type      string `json:"token_type"`
	ExpiresIn int64  `json:"expires_in" jsonschema_description:"Lifetime in seconds."`
}

// OAuthError is the error response to ClientCredentials (RFC 6749, section 5.2).
type OAuthError struct {
	Code        string `json:"error"`
	Description string `json:"error_description"`
}

// Token is a newly issued access token.
type Token struct {
	Token     string `json:"felix_token"`
	ExpiresIn int64  `json:"expires_in" jsonschema_description:"Lifetime in seconds."`
	Type      string `json:"token_type"`

	RefreshToken     string `json:"refresh_token,omitempty" jsonschema_description:"Only for an identity provider's subjects. Valid once; a second use ends the login."`
	RefreshExpiresIn int64  `json:"refresh_expires_in,omitempty" jsonschema_description:"Seconds until the login ends."`
	Warning          string `json:"warning,omitempty" jsonschema_description:"Explains why the denials of all groups apply to the login."`
}
