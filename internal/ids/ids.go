package ids

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Offset is the position of a record in a shard. Offsets start at 0 and are never reset for a given topic id. In
// variable names, "last" is inclusive, and "end" and "next" are exclusive.
type Offset int64

// NoOffset is the wire value for an unknown or absent offset.
const NoOffset Offset = -1

// LeaderEpoch increases with each leader election of a shard. The native protocol calls it the generation.
type LeaderEpoch int32

// NoEpoch is the wire value for an unknown leader epoch.
const NoEpoch LeaderEpoch = -1

// NodeID is the stable name of a node, chosen by the operator.
type NodeID string

// Valid reports whether id has 1 to MaxNameLength bytes, and no space, slash, NUL or wildcard. The same rule must
// decide which names in a peer certificate are usable and which can be revoked.
func (id NodeID) Valid() bool {
	fitsInPath := strings.Trim(string(id), ".") != "" // a segment of a URL's path cannot be empty, "." or ".."
	return fitsInPath && len(id) <= MaxNameLength && !strings.ContainsAny(string(id), " /\\\x00*")
}

// BrokerID is the non-negative number that identifies a node to Kafka clients. The controller assigns it at
// registration and never reuses it for another NodeID.
type BrokerID int32

// NoBroker is the wire value for "no leader".
const NoBroker BrokerID = -1

// TopicID is the UUID of a topic or stream (KIP-516). A topic that is deleted and recreated gets a new id. The zero
// value means no topic.
type TopicID [16]byte

// NewTopicID returns a random version 4 UUID. As in Kafka, its Base64 form never starts with a dash, so that
// command-line tools do not mistake it for a flag.
func NewTopicID() TopicID {
	for {
		var t TopicID
		_, _ = rand.Read(t[:]) // never fails
		t[6] = t[6]&0x0f | 0x40
		t[8] = t[8]&0x3f | 0x80
		if t.Base64()[0] != '-' {
			return t
		}
	}
}

// IsZero reports whether t is the zero value.
func (t TopicID) IsZero() bool { return t == TopicID{} }

// String returns the canonical UUID form: lower-case hex with dashes.
func (t TopicID) String() string {
	var b [36]byte
	hex.Encode(b[0:8], t[0:4])
	b[8] = '-'
	hex.Encode(b[9:13], t[4:6])
	b[13] = '-'
	hex.Encode(b[14:18], t[6:8])
	b[18] = '-'
	hex.Encode(b[19:23], t[8:10])
	b[23] = '-'
	hex.Encode(b[24:36], t[10:16])
	return string(b[:])
}

// Base64 returns the unpadded URL-safe form that Kafka's tools print.
func (t TopicID) Base64() string { return base64.RawURLEncoding.EncodeToString(t[:]) }

// ErrBadTopicID is returned by ParseTopicID for text that is not a topic id.
var ErrBadTopicID = errors.New("ids: invalid topic id")

// ParseTopicID parses the format produced by TopicID.String.
func ParseTopicID(s string) (TopicID, error) {
	var t TopicID
	if len(s) != 36 || s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-' {
		return TopicID{}, fmt.Errorf("%w: %q", ErrBadTopicID, s)
	}
	compact := s[0:8] + s[9:13] + s[14:18] + s[19:23] + s[24:36]
	if _, err := hex.Decode(t[:], []byte(compact)); err != nil {
		return TopicID{}, fmt.Errorf("%w: %q", ErrBadTopicID, s)
	}
	return t, nil
}

// Compare orders topic ids by their bytes.
func (t TopicID) Compare(u TopicID) int { return cmp.Compare(string(t[:]), string(u[:])) }

// LogKind distinguishes the logs of one shard. The values are stored in the journal. The type is 32 bits wide so that
// ShardID has no padding, which keeps it fast as a map key.
type LogKind uint32

const (
	// RecordLog holds the records that clients write. Every durable shard has one.
	RecordLog LogKind = iota
	// QueueLog holds the state of the queue groups that consume a stream shard.
	QueueLog
)

// Valid reports whether k is a known kind.
func (k LogKind) Valid() bool { return k <= QueueLog }

const queueDirSuffix = ".queue"

// ShardID identifies one log of a shard. With the zero Kind it also identifies the shard itself.
type ShardID struct {
	Topic     TopicID
	Partition int32
	Kind      LogKind
}

// WithKind returns the id of the same shard's log of kind k.
func (s ShardID) WithKind(k LogKind) ShardID {
	s.Kind = k
	return s
}

// DirName returns the name of the log's directory within its topic's directory, such as "3" or "3.queue".
func (s ShardID) DirName() string {
	name := strconv.Itoa(int(s.Partition))
	if s.Kind == QueueLog {
		name += queueDirSuffix
	}
	return name
}

// ParseShardDir is the inverse of ShardID.DirName. It returns false if name is not the name of a log directory.
func ParseShardDir(topic TopicID, name string) (ShardID, bool) {
	number, queue := strings.CutSuffix(name, queueDirSuffix)
	n, err := strconv.ParseUint(number, 10, 31)
	s := ShardID{Topic: topic, Partition: int32(n)}
	if queue {
		s.Kind = QueueLog
	}
	return s, err == nil && s.DirName() == name
}

// Compare orders shard ids by topic, partition and kind.
func (s ShardID) Compare(o ShardID) int {
	return cmp.Or(s.Topic.Compare(o.Topic), cmp.Compare(s.Partition, o.Partition), cmp.Compare(s.Kind, o.Kind))
}

// String returns "<topic id>/<directory name>", which is also the log's path under <data dir>/shards.
func (s ShardID) String() string { return s.Topic.String() + "/" + s.DirName() }
