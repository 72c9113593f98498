package apitypes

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
	// Mechanism is PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512.
	Mechanism *string `json:"mechanism,omitzero"`
	User      *string `json:"user,omitzero"`
	Password  *string `json:"password,omitzero"`
	// Include and Exclude are regular expressions for whole topic names. Without Include, all topics are included.
	Include *[]string `json:"include,omitzero"`
	Exclude *[]string `json:"exclude,omitzero"`
	// BytesPerSecond limits the copying on each node. 0 means unlimited.
	BytesPerSecond *int64 `json:"bytes_per_second,omitzero"`
}

// MirrorPlan lists what a mirror copies and what it leaves out.
type MirrorPlan struct {
	Name      string          `json:"name"`
	ClusterID string          `json:"cluster_id"` // of the source
	Topics    []PlannedTopic  `json:"topics"`
	Skipped   []MirrorSkipped `json:"skipped,omitzero"`
}

// PlannedTopic is a topic of a mirror's source.
type PlannedTopic struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"`
}

// MirrorSkipped is a topic, or one config of it, that a mirror selects but does not copy.
type MirrorSkipped struct {
	Topic  string `json:"topic"`
	Config string `json:"config,omitzero"`
	Reason string `json:"reason"`
}

// ReasonInternalTopic is the MirrorSkipped.Reason that needs no action.
const ReasonInternalTopic = "it is an internal topic"

// Mirror holds the settings of a mirror without its secrets, and its state.
type Mirror struct {
	Name              string   `json:"name"`
	TenantID          string   `json:"tenant_id"`
	ClusterID         string   `json:"cluster_id"` // of the source
	Addresses         []string `json:"addresses"`
	TLS               bool     `json:"tls"`
	ClientCertificate bool     `json:"client_certificate"`
	Mechanism         string   `json:"mechanism,omitzero"`
	User              string   `json:"user,omitzero"`
	Include           []string `json:"include,omitzero"`
	Exclude           []string `json:"exclude,omitzero"`
	BytesPerSecond    int64    `json:"bytes_per_second,omitzero"`
	Paused            bool     `json:"paused"`

	Error   string          `json:"error,omitzero"` // why the source's topics cannot be read at present
	Topics  []MirroredTopic `json:"topics"`
	Skipped []MirrorSkipped `json:"skipped,omitzero"`
}

// Mirrors lists all mirrors.
type Mirrors struct {
	Items []Mirror `json:"items"`
}

// The values of MirroredTopic.State.
const (
	Mirroring    = "mirroring"
	MirrorPaused = "paused"
	MirrorFailed = "failed"
)

// MirrorStates returns the values of MirroredTopic.State.
func MirrorStates() []string { return []string{Mirroring, MirrorPaused, MirrorFailed} }

// MirroredTopic is the state of a topic that a mirror has created.
type MirroredTopic struct {
	Topic string `json:"topic"`
	State string `json:"state" jsonschema:"enum=mirroring,enum=paused,enum=failed"`
	Error string `json:"error,omitzero"` // why the topic has failed, or what delays it
	// LagRecords counts the offsets that remain to be copied. It is absent if that is unknown.
	LagRecords *int64 `json:"lag_records,omitzero"`
	LagMillis  int64  `json:"lag_ms"`
	// FirstCopyPercent is absent once every partition has reached the source's end.
	FirstCopyPercent *int `json:"first_copy_percent,omitzero"`
	// MissedOffsets counts the offsets that the source deleted before they were copied.
	MissedOffsets int64               `json:"missed_offsets"`
	Partitions    []MirroredPartition `json:"partitions"`
}

// MirroredPartition is the state of one partition of a MirroredTopic. An offset is absent if it is unknown.
type MirroredPartition struct {
	Partition     int    `json:"partition"`
	End           *int64 `json:"end_offset,omitzero"`
	SourceEnd     *int64 `json:"source_end_offset,omitzero"`
	LagMillis     int64  `json:"lag_ms"`
	MissedOffsets int64  `json:"missed_offsets"`
	Error         string `json:"error,omitzero"`
}
