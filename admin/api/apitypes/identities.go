package apitypes

import (
	"strings"
	"time"

	"github.com/felixlog/felix/internal/units"
)

// User is a service account.
type User struct {
	Name        string       `json:"name"`
	Principal   string       `json:"principal" jsonschema_description:"The user's name in policies and groupings."`
	Credentials []Credential `json:"credentials" jsonschema_description:"A mechanism has two during a rotation."`
}

// Credential describes a stored hash of a secret.
type Credential struct {
	Mechanism string    `json:"mechanism" jsonschema:"enum=SCRAM-SHA-256,enum=SCRAM-SHA-512"`
	Created   time.Time `json:"created"`
}

// UserDetails is a user with the access rules that the caller may view.
type UserDetails struct {
	User
	Roles       []string `json:"roles"`
	Permissions []string `json:"permissions" jsonschema_description:"action:object pairs, including those of roles."`
	Denials     []string `json:"denials,omitempty" jsonschema_description:"DENY rules that override the permissions, including those of roles and of all users."`
}

// UserSchedules lists the schedules that a user has set and that have a next tick.
type UserSchedules struct {
	Count int      `json:"count"`
	Names []string `json:"names" jsonschema_description:"Up to 1,000, as TOPIC/NAME."`

	UnavailableTopics int `json:"unavailable_topics" jsonschema_description:"The topics that the list omits."`
}

// Summary describes the schedules in a few words. It is empty if there are certainly none.
func (s *UserSchedules) Summary() string {
	const maxNames = 20
	var parts []string
	if s.Count > 0 {
		names := strings.Join(s.Names[:min(len(s.Names), maxNames)], ", ")
		if s.Count > maxNames {
			names += ", ..."
		}
		parts = append(parts, units.CountNoun(s.Count, "schedule")+" ("+names+")")
	}
	if s.UnavailableTopics > 0 {
		parts = append(parts, "any schedules on "+units.CountNoun(s.UnavailableTopics, "unavailable topic"))
	}
	return strings.Join(parts, " and ")
}

// CreateUserRequest is a request to create a user and its access rules atomically.
type CreateUserRequest struct {
	Name        string   `json:"name" jsonschema:"maxLength=255"`
	Permissions []string `json:"permissions,omitempty" jsonschema_description:"action:object pairs to grant. Requires rbac.policy.manage on the objects."`
	Roles       []string `json:"roles,omitempty" jsonschema_description:"Roles to assign. Requires rbac.assignment.manage."`
}

// UserSecret is a newly generated secret.
type UserSecret struct {
	Name   string `json:"name"`
	Secret string `json:"secret" jsonschema_description:"Only a hash is stored, so the secret cannot be retrieved later."`

	KeyPair *KeyPair `json:"key_pair,omitzero" jsonschema_description:"Only if it was requested. It is revoked with the secret."`
}

// KeyPair is what an SQS client signs its requests with.
type KeyPair struct {
	AccessKeyID     string `json:"access_key_id"`
	SecretAccessKey string `json:"secret_access_key"`
}

// Environment returns the lines that set the variables from which AWS's SDKs read the pair, or "" if k is nil.
func (k *KeyPair) Environment() string {
	if k == nil {
		return ""
	}
	return "AWS_ACCESS_KEY_ID=" + k.AccessKeyID + "\nAWS_SECRET_ACCESS_KEY=" + k.SecretAccessKey + "\n"
}

// Issuer is an OpenID Connect provider that a tenant trusts.
type Issuer struct {
	Issuer       string        `json:"issuer" jsonschema_description:"The exact iss claim of the provider's tokens."`
	Audiences    []string      `json:"audiences" jsonschema_description:"Accepted values of the audience claim, usually client IDs."`
	DiscoveryURL string        `json:"discovery_url,omitempty" jsonschema_description:"Defaults to ISSUER/.well-known/openid-configuration."`
	KeysURL      string        `json:"jwks_url,omitempty" jsonschema_description:"If set, discovery is not used."`
	Claims       ClaimMappings `json:"claim_mappings,omitempty"`
}

// ClaimMappings names the claims that identify a subject and its audience. A name is a dotted path into nested claims,
// unless the token has a claim with that literal name.
type ClaimMappings struct {
	Subject   string `json:"subject_claim,omitempty" jsonschema_description:"Defaults to sub."`
	Groups    string `json:"groups_claim,omitempty" jsonschema_description:"Access rules name its values group:ISSUER#VALUE."`
	KafkaUser string `json:"kafka_user_claim,omitempty" jsonschema_description:"If set, a token authenticates on Kafka listeners as the user that this claim names, unless that user has a secret."`
	Audience  string `json:"audience_claim,omitempty" jsonschema_description:"The claim that must have one of the audiences. Defaults to aud."`

	GroupsOptional bool `json:"groups_optional,omitempty" jsonschema_description:"A token without the groups claim has no groups. By default, the denials of all groups apply to it."`
}

// RefreshRequest is a request to spend a refresh token.
type RefreshRequest struct {
	RefreshToken string `json:"refresh_token"`
	Audience     string `json:"audience,omitempty" jsonschema_description:"If set, it must be the audience of the exchange."`
}

// RevokeRequest is a request to invalidate a principal's tokens and connections.
type RevokeRequest struct {
	Principal string `json:"principal_id"`
}

// Revoked is the response to a RevokeRequest.
type Revoked struct {
	Count int `json:"revoked" jsonschema_description:"Number of refresh tokens that were invalidated."`
}
