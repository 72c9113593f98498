package txn

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// See FORMAT.md.
const (
	recordVersion   = 1
	userVersion     = 2 // of a value that has a user
	keyPrefixBytes  = 9
	userPrefixBytes = 5
	topicIDBytes    = len(ids.TopicID{})
	partitionBytes  = topicIDBytes + 4
)

var (
	errBadRecord     = errors.New("txn: malformed record")
	errUnknownRecord = errors.New("txn: a record of an unknown version or state needs a newer release")
)

// ShardOf returns the shard of the transactions topic that stores k. Its leader is the coordinator.
func ShardOf(k Key) int32 {
	return int32(crc32.ChecksumIEEE(encodeKey(k)) % metadata.TransactionsPartitions)
}

func encodeKey(k Key) []byte {
	b := append(make([]byte, 0, keyPrefixBytes+len(k.Tenant)+1+len(k.ID)), recordVersion)
	b = append(binary.BigEndian.AppendUint64(b, k.Incarnation), k.Tenant...)
	return append(append(b, 0), k.ID...)
}

func parseKey(b []byte) (Key, error) {
	if len(b) > 0 && b[0] > recordVersion {
		return Key{}, errUnknownRecord
	}
	if len(b) < keyPrefixBytes || b[0] != recordVersion {
		return Key{}, errBadRecord
	}
	tenant, id, ok := strings.Cut(string(b[keyPrefixBytes:]), "\x00")
	if !ok {
		return Key{}, errBadRecord
	}
	return Key{Tenant: tenant, Incarnation: binary.BigEndian.Uint64(b[1:]), ID: id}, nil
}

func encodeValue(t *Transaction) []byte {
	b := []byte{recordVersion}
	if t.User != "" {
		b = append(binary.BigEndian.AppendUint32([]byte{userVersion}, uint32(len(t.User))), t.User...)
	}
	b, _ = binary.Append(b, binary.BigEndian, &t.Status) // cannot fail for a type of fixed size
	for _, id := range t.Partitions {
		b = binary.BigEndian.AppendUint32(append(b, id.Topic[:]...), uint32(id.Partition))
	}
	return b
}

func parseValue(b []byte) (t Transaction, _ error) {
	switch {
	case len(b) > 0 && b[0] == recordVersion:
		b = b[1:]
	case len(b) > userPrefixBytes && b[0] == userVersion:
		size, rest := int64(binary.BigEndian.Uint32(b[1:])), b[userPrefixBytes:]
		if size == 0 || size > int64(len(rest)) {
			return t, errBadRecord
		}
		t.User, b = string(rest[:size]), rest[size:]
	case len(b) > 0 && b[0] > userVersion:
		return t, errUnknownRecord
	default:
		return t, errBadRecord
	}
	n, err := binary.Decode(b, binary.BigEndian, &t.Status)
	b = b[n:]
	if t.State > CompleteAbort {
		return t, errUnknownRecord
	}
	if err != nil || len(b)%partitionBytes != 0 {
		return t, errBadRecord
	}
	for p := range slices.Chunk(b, partitionBytes) {
		index := int32(binary.BigEndian.Uint32(p[topicIDBytes:]))
		t.Partitions = append(t.Partitions, ids.ShardID{Topic: ids.TopicID(p), Partition: index})
	}
	return t, nil
}
