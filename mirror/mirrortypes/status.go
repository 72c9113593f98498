package mirrortypes

// MirrorPlan lists what a mirror copies and what it leaves out.
type MirrorPlan struct {
	Name      string          `json:"name"`
	ClusterID string          `json:"cluster_id"` // of the source
	Topics    []PlannedTopic  `json:"topics"`
	Skipped   []MirrorSkipped `json:"skipped,omitzero"`
	Warnings  []string        `json:"warnings,omitzero"` // that concern no single topic
}

// PlannedTopic is a topic of a mirror's source.
type PlannedTopic struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"`
	Tiered     bool   `json:"tiered,omitzero"`  // the copy uses tiered storage
	Problem    string `json:"problem,omitzero"` // why its copy may fail, and the remedy
}

// MirrorSkipped is a topic, or one config of it, that a mirror selects but does not copy.
type MirrorSkipped struct {
	Topic  string `json:"topic"`
	Config string `json:"config,omitzero"`
	Reason string `json:"reason"`
}

// ReasonInternalTopic is the MirrorSkipped.Reason that needs no action. Clients compare it, so it must not change.
const ReasonInternalTopic = "it is an internal topic, or its name begins with __ and no matching pattern does"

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
	TokenURL          string   `json:"token_url,omitzero"`
	Scope             string   `json:"scope,omitzero"`
	Include           []string `json:"include,omitzero"`
	Exclude           []string `json:"exclude,omitzero"`
	BytesPerSecond    int64    `json:"bytes_per_second,omitzero"`
	IncludeGroups     []string `json:"include_groups,omitzero"`
	ExcludeGroups     []string `json:"exclude_groups,omitzero"`
	// Tiered is set if new copies use tiered storage. Each of their partitions keeps LocalRetentionBytes on disk.
	Tiered              bool  `json:"tiered,omitzero"`
	LocalRetentionBytes int64 `json:"local_retention_bytes,omitzero"`
	Paused              bool  `json:"paused"`
	FailedOver          bool  `json:"failed_over"` // all topics have failed over, so the source is no longer contacted

	Offsets   MirrorOffsets    `json:"offsets"`
	Schemas   *MirrorSchemas   `json:"schemas,omitzero"`
	Promotion *MirrorPromotion `json:"promotion,omitzero"`

	Error   string          `json:"error,omitzero"` // why the source's topics cannot be read at present
	Topics  []MirroredTopic `json:"topics"`
	Skipped []MirrorSkipped `json:"skipped,omitzero"`
}

// MirrorOffsets is the state of the group offsets that a mirror copies.
type MirrorOffsets struct {
	Groups int `json:"groups"` // whose offsets follow the source
	// Local lists up to 100 groups of the source that have committed other offsets on this cluster, and keep those.
	Local []string `json:"local,omitzero"`
	// OnBoth lists up to 100 groups that have members on both clusters.
	OnBoth []string `json:"on_both_clusters,omitzero"`
	// OnSource lists up to 100 groups that had members on the source when it was last read.
	OnSource []string `json:"on_source,omitzero"`
	// AgeMillis is the time since the copied offsets were read. It is absent if that is unknown, or if there are none.
	AgeMillis *int64   `json:"age_ms,omitzero"`
	DelayedBy string   `json:"delayed_by,omitzero"` // why no newer offsets can be applied
	Errors    []string `json:"errors,omitzero"`     // of single groups
	Waiting   []string `json:"waiting,omitzero"`    // groups that cannot start here until newer offsets are applied
}

// MirrorSchemas is the state of the schemas that a mirror copies.
type MirrorSchemas struct {
	URL       string `json:"url"`
	User      string `json:"user,omitzero"`
	Importing bool   `json:"importing"` // the registry here follows the source's, and rejects new schemas
	Versions  int    `json:"versions"`
	Error     string `json:"error,omitzero"` // why no schema can be copied
	// Conflicts describes up to 100 subjects that could not be copied completely. The other subjects are copied.
	Conflicts []string `json:"conflicts,omitzero"`
	Progress  string   `json:"progress,omitzero"` // of the copy that is running
	Warning   string   `json:"warning,omitzero"`  // a sign that the source has more schemas than it lists
}

// MirrorPromotion is a promotion that has not finished.
type MirrorPromotion struct {
	DeadlineMillis int64  `json:"deadline_unix_ms"`
	WaitingFor     string `json:"waiting_for"`
}

// The values of MirroredTopic.State.
const (
	Mirroring       = "mirroring"
	MirrorPaused    = "paused"
	MirrorFailed    = "failed"
	MirrorPromoting = "promoting"
	MirrorStopping  = "stopping"
	MirrorStopped   = "stopped"
)

// MirrorStates returns the values of MirroredTopic.State.
func MirrorStates() []string {
	return []string{Mirroring, MirrorPaused, MirrorFailed, MirrorPromoting, MirrorStopping, MirrorStopped}
}

// MirroredTopic is the state of a topic that a mirror has created.
type MirroredTopic struct {
	Topic      string `json:"topic"`
	State      string `json:"state" jsonschema:"enum=mirroring,enum=paused,enum=failed,enum=promoting,enum=stopping,enum=stopped"`
	FailedOver bool   `json:"failed_over,omitzero"` // it was stopped without waiting for the source
	Error      string `json:"error,omitzero"`       // why the topic has failed, or what delays it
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
	// Stop is the first offset that is written on this cluster. Aborted lists up to 100 transactions that the stop ended.
	Stop    *int64               `json:"stop_offset,omitzero"`
	Aborted []AbortedTransaction `json:"aborted,omitzero"`
}

// AbortedTransaction is a transaction that was open in a partition when its mirror stopped.
type AbortedTransaction struct {
	ProducerID  int64 `json:"producer_id"`
	FirstOffset int64 `json:"first_offset"`
}

// MirrorCheck is the result of the checks that precede a promotion or a failover.
type MirrorCheck struct {
	Topics   []string        `json:"topics"` // that would become writable
	Findings []MirrorFinding `json:"findings"`
	// NotCopied describes what the mirror leaves to the operator by design. Unlike a finding, it is not a problem.
	NotCopied []string `json:"not_copied,omitzero"`
	// ReadAgeMillis is the age of the reading of the source that the findings rest on. It is absent if there is none.
	ReadAgeMillis *int64 `json:"read_age_ms,omitzero"`
}

// MirrorFinding is one result of a MirrorCheck.
type MirrorFinding struct {
	Kind  string `json:"kind" jsonschema:"enum=source,enum=not_copied,enum=failed,enum=deleted,enum=lag,enum=written,enum=transaction,enum=offsets,enum=group,enum=schemas,enum=schedules,enum=settings"`
	Topic string `json:"topic,omitzero"`
	// Blocks is set if a promotion is refused because of it. Nothing blocks a failover.
	Blocks bool   `json:"blocks"`
	Text   string `json:"text"`
}

// The values of MirrorFinding.Kind.
const (
	FindingSource      = "source"      // the source is not being read
	FindingNotCopied   = "not_copied"  // a selected topic has no copy
	FindingFailed      = "failed"      // a copy has failed
	FindingDeleted     = "deleted"     // the source has deleted a topic
	FindingLag         = "lag"         // a copy lacks records
	FindingWritten     = "written"     // a topic is still being written on the source
	FindingTransaction = "transaction" // a transaction is open
	FindingOffsets     = "offsets"     // the offsets of groups are missing or old
	FindingGroup       = "group"       // a group runs on both clusters, or may start at the wrong place
	FindingSchemas     = "schemas"     // schemas are missing
	FindingSchedules   = "schedules"   // schedules may tick on both clusters, or their copy is incomplete or old
	FindingSettings    = "settings"    // a setting of a queue or a group, or a schedule's pause, is not copied
)

// FindingKinds returns the values of MirrorFinding.Kind.
func FindingKinds() []string {
	return []string{
		FindingSource, FindingNotCopied, FindingFailed, FindingDeleted, FindingLag, FindingWritten, FindingTransaction,
		FindingOffsets, FindingGroup, FindingSchemas, FindingSchedules, FindingSettings,
	}
}

// Stop selects the topics of a promotion or a failover.
type Stop struct {
	Failover bool
	Topics   []string // empty means all
	// LeftOut names the topics that a promotion of all topics leaves as they are.
	LeftOut []string
	// NoSchedules deletes the schedules that were copied.
	NoSchedules bool
}
