package apitypes

import (
	"strings"

	"github.com/felixlog/felix/metadata/mirrorsource"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

// MirrorRequest creates a mirror.
type MirrorRequest struct {
	Name string `json:"name"`
	// TenantID names the tenant that gets the copies. The default is the caller's.
	TenantID string `json:"tenant_id,omitzero"`
	MirrorSettings
}

// MirrorSettings holds the settings of a mirror. In a change, an absent setting is kept, and an empty one is removed.
type MirrorSettings struct {
	// Addresses lists brokers of the source as HOST:PORT. A new mirror requires at least one.
	Addresses *[]string `json:"addresses,omitzero"`
	TLS       *bool     `json:"tls,omitzero"`
	// CA, Certificate and Key are PEM text. Without a CA, the system's CAs are trusted.
	CA          *string `json:"ca,omitzero"`
	Certificate *string `json:"certificate,omitzero"`
	Key         *string `json:"key,omitzero"`
	// Mechanism is PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM. For OAUTHBEARER, User and Password are
	// the client's ID and secret. AWS_MSK_IAM uses the AWS credentials of each node.
	Mechanism *string `json:"mechanism,omitzero"`
	User      *string `json:"user,omitzero"`
	Password  *string `json:"password,omitzero"`
	// TokenURL, Scope and Extensions are for OAUTHBEARER. Each extension has the form NAME=VALUE.
	TokenURL   *string   `json:"token_url,omitzero"`
	Scope      *string   `json:"scope,omitzero"`
	Extensions *[]string `json:"extensions,omitzero"`
	// Include and Exclude are regular expressions for whole topic names. Without Include, all topics are included. An
	// empty Include is an error, so a change includes all topics again with the expression ".*".
	Include *[]string `json:"include,omitzero"`
	Exclude *[]string `json:"exclude,omitzero"`
	// IncludeGroups and ExcludeGroups likewise select the groups whose offsets are copied.
	IncludeGroups *[]string `json:"include_groups,omitzero"`
	ExcludeGroups *[]string `json:"exclude_groups,omitzero"`
	// RegistryURL is the source's schema registry. Without it, no schemas are copied.
	RegistryURL      *string `json:"registry_url,omitzero"`
	RegistryUser     *string `json:"registry_user,omitzero"`
	RegistryPassword *string `json:"registry_password,omitzero"`
	// BytesPerSecond limits the copying on each node. 0 means unlimited.
	BytesPerSecond *int64 `json:"bytes_per_second,omitzero"`
	// Tiered makes the copies that are created from now on use tiered storage, unless they are compacted.
	Tiered *bool `json:"tiered,omitzero"`
	// LocalRetentionBytes is what each partition of those copies keeps on disk. 0 means 1 GiB.
	LocalRetentionBytes *int64 `json:"local_retention_bytes,omitzero"`

	// AllowPlaintextPassword lets this request set a password, client secret or token that is sent without TLS.
	AllowPlaintextPassword bool `json:"allow_plaintext_password,omitzero"`
}

// ApplyTo returns source with the settings of s that concern the connection.
func (s *MirrorSettings) ApplyTo(source mirrorsource.Source) mirrorsource.Source {
	if s.Mechanism != nil && !strings.EqualFold(*s.Mechanism, source.Mechanism) {
		// These belong to the previous mechanism. Only a user's name stays, and only if it gets a password again.
		source.Password, source.TokenURL, source.Scope, source.Extensions = "", "", "", nil
		if s.Password == nil {
			source.User = ""
		}
	}
	assign(&source.Addrs, s.Addresses)
	assign(&source.TLS, s.TLS)
	assign(&source.CA, s.CA)
	assign(&source.Certificate, s.Certificate)
	assign(&source.Key, s.Key)
	assign(&source.Mechanism, s.Mechanism)
	assign(&source.User, s.User)
	assign(&source.Password, s.Password)
	assign(&source.TokenURL, s.TokenURL)
	assign(&source.Scope, s.Scope)
	assign(&source.Extensions, s.Extensions)
	return source
}

func assign[T any](to, given *T) {
	if given != nil {
		*to = *given
	}
}

// MirrorFailoverRequest selects the topics of a failover.
type MirrorFailoverRequest struct {
	// Topics holds exact names. If it is absent, all topics stop, and the mirror copies no new ones. An empty list is
	// an error.
	Topics []string `json:"topics,omitzero"`
	// NoSchedules deletes the schedules that were copied to these topics, before any of them ticks here.
	NoSchedules bool `json:"no_schedules,omitzero"`
}

// MirrorPromoteRequest selects the topics of a promotion.
type MirrorPromoteRequest struct {
	MirrorFailoverRequest
	// SkipTopics holds the exact names of topics that a promotion of all topics leaves as they are.
	SkipTopics []string `json:"skip_topics,omitzero"`
	// TimeoutMillis is the time after which the topics return to mirroring. The default is DefaultPromotionMillis.
	TimeoutMillis int64 `json:"timeout_ms,omitzero"`
}

// DefaultPromotionMillis is the default timeout of a promotion. Kafka's producers retry for as long by default.
const DefaultPromotionMillis = 120_000

// Mirrors lists all mirrors.
type Mirrors struct {
	Items []Mirror `json:"items"`
}

// These types describe the plan and the state of a mirror.
//
//nolint:revive // package mirrortypes documents each of them
type (
	MirrorPlan         = mirrortypes.MirrorPlan
	PlannedTopic       = mirrortypes.PlannedTopic
	MirrorCheck        = mirrortypes.MirrorCheck
	MirrorFinding      = mirrortypes.MirrorFinding
	MirrorStop         = mirrortypes.Stop
	MirrorSkipped      = mirrortypes.MirrorSkipped
	Mirror             = mirrortypes.Mirror
	MirrorOffsets      = mirrortypes.MirrorOffsets
	MirrorSchemas      = mirrortypes.MirrorSchemas
	MirrorPromotion    = mirrortypes.MirrorPromotion
	MirroredTopic      = mirrortypes.MirroredTopic
	MirroredPartition  = mirrortypes.MirroredPartition
	AbortedTransaction = mirrortypes.AbortedTransaction
)

// The values of MirroredTopic.State.
const (
	Mirroring       = mirrortypes.Mirroring
	MirrorPaused    = mirrortypes.MirrorPaused
	MirrorFailed    = mirrortypes.MirrorFailed
	MirrorPromoting = mirrortypes.MirrorPromoting
	MirrorStopping  = mirrortypes.MirrorStopping
	MirrorStopped   = mirrortypes.MirrorStopped
)

// ReasonInternalTopic is the MirrorSkipped.Reason that needs no action.
const ReasonInternalTopic = mirrortypes.ReasonInternalTopic

// MirrorStates returns the values of MirroredTopic.State.
func MirrorStates() []string { return mirrortypes.MirrorStates() }
