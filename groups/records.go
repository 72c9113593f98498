package groups

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// groupRecord is the stored state of a group: a generation with its members and their assignments.
type groupRecord struct {
	Generation                     int32
	ProtocolType, Protocol, Leader string
	ChangedAt                      int64 // Unix ms of the last state transition
	Members                        []memberRecord
}

// memberRecord is the stored state of a member. Subscription is its metadata for the group's selected protocol.
type memberRecord struct {
	ID, InstanceID, ClientID, ClientHost string
	SessionTimeoutMs, RebalanceTimeoutMs int32
	Subscription, Assignment             []byte
}

// Record versions and kinds. See FORMAT.md.
const (
	keyVersion   = 1
	valueVersion = 1
	// copiedValueVersion marks the value of an offset that a mirror has stored.
	copiedValueVersion = 2
	// firstAtValueVersion marks the value of an offset that ends with firstAt. It requires metadata version 4.
	firstAtValueVersion = 3
	// incarnationKeyVersion is the key version used when the tenant's incarnation is not zero.
	incarnationKeyVersion = 2

	kindGroup    = 1
	kindOffset   = 2
	kindUser     = 4 // the user that a group is charged to
	kindConsumer = 8 // the header or a member of a consumer group

	kindTxnOffset = 16  // an offset in an open transaction
	kindShare     = 32  // the header or a member of a share group
	kindStreams   = 64  // the header or a member of a Streams group
	kindTopology  = 128 // the topology of a Streams group
)

// Limits on the lengths in a decoded record. They are far above anything that the coordinator accepts.
const (
	maxStoredName    = 1 << 16
	maxStoredMembers = 1 << 20
)

var (
	// errUnknownRecord is returned for a record version or kind that this release does not support.
	errUnknownRecord = errors.New("groups: a record of an unknown version or kind needs a newer release")
	// errBadRecord is returned for a malformed record of a supported version.
	errBadRecord = errors.New("groups: malformed record")
)

// appendGroupID appends the part of a record key that identifies a group: the length-prefixed tenant and group ID,
// then the tenant's incarnation unless it is zero. The encoding is canonical, so it also serves as a map key.
func appendGroupID(dst []byte, k Key) []byte {
	dst = appendBytes(dst, k.Tenant)
	dst = appendBytes(dst, k.Group)
	if k.Incarnation != 0 {
		dst = binary.AppendUvarint(dst, k.Incarnation)
	}
	return dst
}

// versionOf returns the record key format for k, which depends on whether k has a tenant incarnation.
func versionOf(k Key) byte {
	if k.Incarnation != 0 {
		return incarnationKeyVersion
	}
	return keyVersion
}

func appendGroupKey(dst []byte, k Key) []byte {
	return appendGroupID(append(dst, versionOf(k), kindGroup), k)
}

func encodeUserKey(k Key) []byte {
	return appendGroupID([]byte{versionOf(k), kindUser}, k)
}

// parseUserValue decodes the value of a user record. It returns errUnknownRecord or errBadRecord on failure.
func parseUserValue(b []byte) (string, error) {
	r := decoder{b: b}
	if err := r.version(); err != nil {
		return "", err
	}
	user := r.string()
	return user, r.end()
}

func appendOffsetKey(dst []byte, k Key, topic ids.TopicID, partition int32) []byte {
	dst = appendGroupID(append(dst, versionOf(k), kindOffset), k)
	dst = append(dst, topic[:]...)
	return binary.BigEndian.AppendUint32(dst, uint32(partition))
}

// appendTxnOffsetKey appends the key of an offset that producer has committed in an open transaction.
func appendTxnOffsetKey(dst []byte, k Key, topic ids.TopicID, partition int32, producer int64) []byte {
	start := len(dst)
	dst = appendOffsetKey(dst, k, topic, partition)
	dst[start+1] = kindTxnOffset
	return binary.AppendVarint(dst, producer)
}

// recordKey is a parsed key. groupID aliases the key's bytes.
type recordKey struct {
	kind      byte
	groupID   []byte // encoded by appendGroupID
	member    []byte // empty for the header of an assignedGroup
	topic     ids.TopicID
	partition int32
	producer  int64
}

// parseKey decodes a record key. It returns errUnknownRecord or errBadRecord on failure.
func parseKey(b []byte) (k recordKey, err error) {
	if len(b) < 2 {
		return k, errBadRecord
	}
	knownKind := slices.Contains(
		[]byte{kindGroup, kindOffset, kindUser, kindConsumer, kindTxnOffset, kindShare, kindStreams, kindTopology}, b[1],
	)
	if !knownKind || b[0] != keyVersion && b[0] != incarnationKeyVersion {
		return k, errUnknownRecord
	}
	k.kind = b[1]
	r := decoder{b: b[2:]}
	r.bytes(maxStoredName)
	r.bytes(maxStoredName)
	if b[0] == incarnationKeyVersion {
		r.incarnation()
	}
	k.groupID = b[2 : len(b)-len(r.b)]
	if k.kind == kindConsumer || k.kind == kindShare || k.kind == kindStreams {
		k.member = r.bytes(maxStoredName)
	}
	if k.kind == kindOffset || k.kind == kindTxnOffset {
		copy(k.topic[:], r.take(len(k.topic)))
		if p := r.take(4); p != nil {
			k.partition = int32(binary.BigEndian.Uint32(p))
		}
		if k.partition < 0 {
			r.bad = true
		}
	}
	if k.kind == kindTxnOffset {
		k.producer = r.varint()
	}
	return k, r.end()
}

// parseGroupID is the inverse of appendGroupID.
func parseGroupID(b []byte) (Key, error) {
	r := decoder{b: b}
	k := Key{Tenant: string(r.bytes(maxStoredName)), Group: string(r.bytes(maxStoredName))}
	if len(r.b) > 0 {
		k.Incarnation = r.incarnation()
	}
	return k, r.end()
}

// incarnation decodes a tenant incarnation number. It must be nonzero and minimally encoded, so that keys are
// canonical.
func (r *decoder) incarnation() uint64 {
	before := len(r.b)
	v := r.uvarint()
	if v == 0 || before-len(r.b) != len(binary.AppendUvarint(nil, v)) {
		r.bad = true
	}
	return v
}

func appendOffsetValue(dst []byte, o *offset) []byte {
	version := byte(valueVersion)
	if o.copied {
		version = copiedValueVersion
	} else if o.firstAt != 0 {
		version = firstAtValueVersion
	}
	dst = binary.AppendVarint(append(dst, version), o.offset)
	dst = binary.AppendVarint(dst, int64(o.leaderEpoch))
	dst = binary.AppendVarint(dst, o.committedAt)
	dst = binary.AppendVarint(dst, o.expiresAt())
	dst = appendBytes(dst, o.metadata())
	if version == firstAtValueVersion {
		dst = binary.AppendVarint(dst, o.firstAt)
	}
	return dst
}

// parseOffsetValue decodes the value of an offset record. It allocates only for metadata or an explicit expiry time.
// It returns errUnknownRecord or errBadRecord on failure.
func parseOffsetValue(b []byte) (o offset, err error) {
	r := decoder{b: b}
	o.copied = len(b) > 0 && b[0] == copiedValueVersion
	hasFirstAt := len(b) > 0 && b[0] == firstAtValueVersion
	if o.copied || hasFirstAt {
		r.take(1)
	} else if err := r.version(); err != nil {
		return o, err
	}
	o.offset = r.varint()
	o.leaderEpoch = r.int32()
	o.committedAt = r.varint()
	expiresAt := r.varint()
	metadata := r.bytes(maxStoredName)
	o.setExtra(metadata, expiresAt)
	if hasFirstAt {
		o.firstAt = r.varint()
	}
	return o, r.end()
}

func appendGroupValue(dst []byte, g *groupRecord) []byte {
	dst = append(dst, valueVersion)
	dst = binary.AppendVarint(dst, int64(g.Generation))
	dst = appendBytes(dst, g.ProtocolType)
	dst = appendBytes(dst, g.Protocol)
	dst = appendBytes(dst, g.Leader)
	dst = binary.AppendVarint(dst, g.ChangedAt)
	dst = binary.AppendUvarint(dst, uint64(len(g.Members)))
	for i := range g.Members {
		m := &g.Members[i]
		dst = appendBytes(dst, m.ID)
		dst = appendBytes(dst, m.InstanceID)
		dst = appendBytes(dst, m.ClientID)
		dst = appendBytes(dst, m.ClientHost)
		dst = binary.AppendVarint(dst, int64(m.SessionTimeoutMs))
		dst = binary.AppendVarint(dst, int64(m.RebalanceTimeoutMs))
		dst = appendBytes(dst, m.Subscription)
		dst = appendBytes(dst, m.Assignment)
	}
	return dst
}

// minMemberBytes is the smallest encoded size of a member. It is used to validate the member count before allocating.
const minMemberBytes = 8

// parseGroupValue decodes the value of a group record. The result does not alias b. It returns errUnknownRecord or
// errBadRecord on failure.
func parseGroupValue(b []byte) (*groupRecord, error) {
	r := decoder{b: b}
	if err := r.version(); err != nil {
		return nil, err
	}
	g := &groupRecord{
		Generation: r.int32(), ProtocolType: r.string(), Protocol: r.string(), Leader: r.string(), ChangedAt: r.varint(),
	}
	n := r.uvarint()
	if n > maxStoredMembers || n > uint64(len(r.b)/minMemberBytes) {
		r.bad, n = true, 0
	}
	if n > 0 {
		g.Members = make([]memberRecord, n)
	}
	for i := range g.Members {
		g.Members[i] = memberRecord{
			ID: r.string(), InstanceID: r.string(), ClientID: r.string(), ClientHost: r.string(),
			SessionTimeoutMs: r.int32(), RebalanceTimeoutMs: r.int32(),
			Subscription: bytes.Clone(r.bytes(math.MaxInt32)), Assignment: bytes.Clone(r.bytes(math.MaxInt32)),
		}
	}
	if err := r.end(); err != nil {
		return nil, err
	}
	return g, nil
}

// appendBytes appends s with a uvarint length prefix.
func appendBytes[T string | []byte](dst []byte, s T) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	return append(dst, s...)
}

// decoder reads fields from b. After the first error, bad is set and all reads return zero values.
type decoder struct {
	b   []byte
	bad bool
}

// version reads and checks a value's version byte.
func (r *decoder) version() error {
	if len(r.b) == 0 {
		return errBadRecord
	}
	if r.b[0] != valueVersion {
		return errUnknownRecord
	}
	r.b = r.b[1:]
	return nil
}

// end returns errBadRecord if any read failed or input remains.
func (r *decoder) end() error {
	if r.bad || len(r.b) != 0 {
		return errBadRecord
	}
	return nil
}

func (r *decoder) take(n int) []byte {
	if r.bad || n > len(r.b) {
		r.bad = true
		return nil
	}
	b := r.b[:n:n]
	r.b = r.b[n:]
	return b
}

func (r *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if r.bad || n <= 0 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *decoder) varint() int64 {
	v, n := binary.Varint(r.b)
	if r.bad || n <= 0 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *decoder) int32() int32 {
	v := r.varint()
	if v < math.MinInt32 || v > math.MaxInt32 {
		r.bad = true
		return 0
	}
	return int32(v)
}

// bytes reads a length-prefixed field of at most limit bytes. The result aliases the input.
func (r *decoder) bytes(limit int) []byte {
	n := r.uvarint()
	if n > uint64(limit) || n > uint64(len(r.b)) {
		r.bad = true
		return nil
	}
	return r.take(int(n))
}

func (r *decoder) string() string { return string(r.bytes(maxStoredName)) }
