package metadata

import (
	"iter"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// Limits on mirrors.
const (
	MaxMirrors     = 64
	MaxMirrorBytes = 512 << 10 // of one mirror, including its certificates
	// MaxMirrorFailureBytes limits MirroredTopic.Failure.
	MaxMirrorFailureBytes = 1 << 10
)

// MirrorEpochMargin is how far the leader epochs of a mirrored topic start above those of its source. Every epoch that
// a client has seen on the source is then lower than all local ones.
const MirrorEpochMargin ids.LeaderEpoch = 1 << 20

// Mirror copies topics from another cluster that speaks the Kafka protocol. See docs/design/mirrors.md. A stored Mirror
// is immutable.
type Mirror struct {
	Name      string // unique in the cluster
	Tenant    string // owns the copies
	Source    MirrorSource
	ClusterID string // of the source; it never changes
	// Topics and ExcludeTopics are RE2 expressions for whole names. They select the topics to start copying. If Topics
	// is empty, it selects all.
	Topics, ExcludeTopics []string
	BytesPerSecond        int64 // on each node; 0 means unlimited
	Paused                bool
}

// MirrorSource describes how to connect to the source of a mirror.
type MirrorSource struct {
	Addrs                []string // host:port
	TLS                  bool
	CA, Certificate, Key string // PEM; an empty CA means the system's
	// Mechanism is PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512. It is empty without SASL.
	Mechanism, User, Password string
}

// String keeps the secrets out of formatted output.
func (s MirrorSource) String() string { return strings.Join(s.Addrs, ",") }

// GoString is like String.
func (s MirrorSource) GoString() string { return s.String() }

// Bytes returns the size of the mirror's text.
func (m *Mirror) Bytes() int {
	s := &m.Source
	fields := []string{m.Name, m.Tenant, m.ClusterID, s.CA, s.Certificate, s.Key, s.Mechanism, s.User, s.Password}
	return textBytes(slices.Concat(fields, s.Addrs, m.Topics, m.ExcludeTopics)...)
}

func (m *Mirror) compareKey(o *Mirror) int { return strings.Compare(m.Name, o.Name) }

func (m *Mirror) account() (string, *string, Footprint) { //nolint:unparam // implements resource
	return m.Tenant, nil, Footprint{MemoryBytes: objectMemoryBytes + int64(m.Bytes())}
}

// Mirror returns the named mirror, or nil if it does not exist.
func (m *Image) Mirror(name string) *Mirror {
	found, _ := m.mirrors.get(&Mirror{Name: name})
	return found
}

// Mirrors iterates over all mirrors in the order of their names.
func (m *Image) Mirrors() iter.Seq[*Mirror] { return m.mirrors.each() }

// TopicsIn returns the topics of the mirror in image, sorted by namespace and name.
func (m *Mirror) TopicsIn(image *Image) (topics []*Topic) {
	image.TopicsOf(m.Tenant, func(t *Topic) bool {
		if t.Mirror != nil && t.Mirror.Name == m.Name {
			topics = append(topics, t)
		}
		return true
	})
	return topics
}

// PutMirror adds a mirror or replaces the mirror with the same name.
func (b *Builder) PutMirror(m *Mirror) { replaceRule(b, &b.m.mirrors, m) }

// DeleteMirror removes a mirror if it exists. It does not change its topics.
func (b *Builder) DeleteMirror(name string) { deleteRule(b, &b.m.mirrors, &Mirror{Name: name}) }

// PauseMirrors pauses every mirror.
func (b *Builder) PauseMirrors() {
	for _, m := range slices.Collect(b.m.Mirrors()) {
		next := *m
		next.Paused = true
		b.PutMirror(&next)
	}
}

// MirrorState is the stage in the life of a mirrored topic.
type MirrorState uint8

// The values are stored in the metadata.
const (
	Mirroring    MirrorState = iota // records are copied, unless the mirror is paused
	MirrorFailed                    // the source can no longer be copied exactly
)

// MirroredTopic is the state of a topic that a mirror has created. It is immutable once it is part of an Image.
type MirroredTopic struct {
	Name     string      // of the mirror
	SourceID ids.TopicID // zero if the source has no topic IDs
	State    MirrorState
	Failure  string // why the state is MirrorFailed
	// FirstEpoch is the first local leader epoch of each partition. Lower epochs are those of the source.
	FirstEpoch ids.LeaderEpoch
	// SyncedMs is a time, in Unix milliseconds, before which nothing was written to the source that the copy lacks. It
	// is updated rarely. Until Copied is set, it is the start of the first copy.
	SyncedMs int64
	Copied   bool            // every partition has reached the source's end at least once
	Shards   []MirroredShard // one for each partition
}

// MirroredShard is the state of one partition of a MirroredTopic.
type MirroredShard struct {
	// Missed counts the offsets that the source deleted before they were copied. Offsets below Accounted are already
	// counted, or were deleted before the mirror began.
	Accounted ids.Offset
	Missed    int64
}

// Clone returns a copy of m that may be modified until it is passed to a Builder.
func (m *MirroredTopic) Clone() *MirroredTopic {
	c := *m
	c.Shards = slices.Clone(m.Shards)
	return &c
}

// ReadOnly reports whether only a mirror may change the records of t.
func (t *Topic) ReadOnly() bool { return t.Mirror != nil }

// Copying reports whether a mirror may append to t.
func (t *Topic) Copying() bool { return t.Mirror != nil && t.Mirror.State == Mirroring }

// CheckWritable returns a PolicyViolation error if t is read-only.
func (t *Topic) CheckWritable() error {
	if !t.ReadOnly() {
		return nil
	}
	return errcode.Newf(errcode.PolicyViolation, "topic %s is read-only, because mirror %s copies it from another cluster",
		t.FullName(), t.Mirror.Name)
}

// IsMirroredConfig reports whether a mirror copies the named topic config. It does not copy those that concern
// replication, because they depend on the cluster, or those that have no effect.
func IsMirroredConfig(name string) bool {
	d := kafkaconfig.TopicConfigByName(name)
	return d != nil && d.Inapplicable() == "" && name != "min.insync.replicas" && name != ConfigConsistency
}

// PutMirror creates a mirror or changes its settings. A change keeps the tenant, the cluster ID and Paused.
type PutMirror struct {
	Mirror Mirror
	Create bool
}

// PauseMirror pauses or resumes a mirror.
type PauseMirror struct {
	Name   string
	Paused bool
}

// DeleteMirror removes a mirror. It fails if the mirror has read-only topics, unless DeleteTopics is set.
type DeleteMirror struct {
	Name         string
	DeleteTopics bool
}

// SyncMirror makes topics follow a mirror's source. Each succeeds or fails independently.
type SyncMirror struct {
	Name      string
	ClusterID string // the command fails if the mirror has been replaced by one with another source
	Topics    []SourceTopic
}

// SourceTopic describes a topic of a mirror's source.
type SourceTopic struct {
	ID         ids.TopicID // of the copy
	Partitions int32
	Configs    map[string]string // replaces the mirrored configs, unless it is empty
	SyncedMs   int64             // see MirroredTopic; never decreases
	Copied     bool              // see MirroredTopic; never cleared

	New *NewSourceTopic // creates the copy; if nil, it must exist
}

// NewSourceTopic holds what only the creation of a copy needs.
type NewSourceTopic struct {
	Name              string // the Kafka topic name
	SourceID          ids.TopicID
	Epoch             ids.LeaderEpoch // the highest of the source's partitions
	Starts            []ids.Offset    // the source's log start offset of each partition
	ReplicationFactor int16
}

// ReportMirroredShard records an event of a mirrored partition that Broker leads. If Failure is set, the topic fails.
// Otherwise the source has deleted the offsets [MissedFrom, MissedTo) before they were copied. It can be repeated.
type ReportMirroredShard struct {
	Broker               ids.BrokerID
	Topic                ids.TopicID
	Partition            int32
	Failure              string
	MissedFrom, MissedTo ids.Offset
}

func (PutMirror) command()           {}
func (PauseMirror) command()         {}
func (DeleteMirror) command()        {}
func (SyncMirror) command()          {}
func (ReportMirroredShard) command() {}
