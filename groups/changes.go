package groups

import "github.com/felixlog/felix/internal/ids"

// Change is a decoded record of the groups topic. If both Offset and Group are nil, it is a deletion.
type Change struct {
	Key Key
	// Topic and Partition identify a committed offset. Topic is zero if the change is to the group itself.
	Topic     ids.TopicID
	Partition int32
	Offset    *StoredOffset
	Group     *StoredGroup
	// Opaque marks a record that changes no committed offset or classic group: a group of another type, a
	// group's user, or an offset in an open transaction, which a commit writes again.
	Opaque bool
}

// StoredOffset is a committed offset as recorded in the groups topic.
type StoredOffset struct {
	Offset      int64
	LeaderEpoch int32
	Metadata    string
	CommittedAt int64 // Unix ms
}

// StoredGroup is a generation of a group as recorded in the groups topic.
type StoredGroup groupRecord

// ParseChange decodes a record of the groups topic. The result does not alias key or value.
func ParseChange(key, value []byte) (Change, error) {
	k, err := parseKey(key)
	if err != nil {
		return Change{}, err
	}
	c := Change{Topic: k.topic, Partition: k.partition, Opaque: k.kind != kindOffset && k.kind != kindGroup}
	if c.Key, err = parseGroupID(k.groupID); err != nil || value == nil || c.Opaque {
		return c, err
	}
	if k.kind == kindGroup {
		g, err := parseGroupValue(value)
		c.Group = (*StoredGroup)(g)
		return c, err
	}
	o, err := parseOffsetValue(value)
	c.Offset = &StoredOffset{
		Offset: o.offset, LeaderEpoch: o.leaderEpoch, Metadata: o.metadata(), CommittedAt: o.committedAt,
	}
	return c, err
}
