package groups

import (
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/internal/ids"
)

// Key identifies a group. Group IDs are scoped to a tenant.
type Key struct {
	Tenant      string
	Incarnation uint64 // distinguishes a recreated tenant from a deleted one with the same name
	Group       string
}

// Protocol is an assignment strategy that a member supports, with the member's opaque metadata for it.
type Protocol = consumer.Protocol

// JoinRequest is a Kafka JoinGroup request. Its byte slices need only be valid during the call.
type JoinRequest struct {
	Key
	User                 string // the budget.Owner.User that is charged for the group, if the request creates it
	MemberID             string // "" for a new member
	InstanceID           string // "" for a dynamic member
	ClientID, ClientHost string // informational
	SessionTimeout       time.Duration
	RebalanceTimeout     time.Duration // for v0, the front end passes the session timeout
	ProtocolType         string
	Protocols            []Protocol // in order of preference
	RequireMemberID      bool       // v4+: a new dynamic member must rejoin with an assigned ID
	CanSkipAssignment    bool       // v9+: a restarted static leader can skip assignment
	Reason               string     // informational
	// MayDescribe limits the topics that a consumer group assigns to the member. It is called under a lock.
	MayDescribe func(topic string) bool
}

// JoinedMember describes a member in the leader's join response. Metadata is for the selected protocol.
type JoinedMember struct {
	MemberID, InstanceID string
	Metadata             []byte
}

// JoinResult is the response to a JoinRequest. If Err is set, only MemberID is meaningful: it is the newly assigned
// ID for ErrMemberIDRequired, and otherwise the requested ID or empty.
type JoinResult struct {
	Err                    error
	Generation             int32 // -1 on error
	ProtocolType, Protocol string
	Leader, MemberID       string
	SkipAssignment         bool
	Members                []JoinedMember // set only for the leader; sorted by member ID
}

// Assignment is one member's opaque partition assignment.
type Assignment struct {
	MemberID string
	Bytes    []byte
}

// SyncRequest is a Kafka SyncGroup request. Only the leader sets Assignments. Its byte slices need only be valid
// during the call.
type SyncRequest struct {
	Key
	MemberID, InstanceID   string
	Generation             int32
	ProtocolType, Protocol string // must match the group's, unless empty
	Assignments            []Assignment
}

// SyncResult is the response to a SyncRequest.
type SyncResult struct {
	Err                    error
	ProtocolType, Protocol string
	Assignment             []byte
}

// LeavingMember identifies a member to remove, by member ID, instance ID or both.
type LeavingMember struct{ MemberID, InstanceID, Reason string }

// OffsetCommit is one offset to commit.
type OffsetCommit struct {
	Topic       ids.TopicID
	Partition   int32
	Offset      int64
	LeaderEpoch int32 // -1 if unknown
	Metadata    string
}

// CommitRequest is a Kafka OffsetCommit request. A standalone consumer uses an empty MemberID and generation -1.
type CommitRequest struct {
	Key
	User                 string // see JoinRequest
	MemberID, InstanceID string
	Generation           int32
	Offsets              []OffsetCommit
	RetentionMs          int64 // -1 means Options.OffsetRetention
	ClassicOnly          bool  // before OffsetCommit v9, Generation cannot be a member epoch
}

// CommittedOffset is a group's committed offset for one partition.
type CommittedOffset struct {
	Topic       ids.TopicID
	Partition   int32
	Offset      int64
	LeaderEpoch int32 // -1 if unknown
	Metadata    string
	CommittedAt int64 // Unix ms
}

// TopicPartition identifies a partition by topic ID.
type TopicPartition struct {
	Topic     ids.TopicID
	Partition int32
}

// Listing is the summary of a group returned by List.
type Listing struct {
	Group, ProtocolType, State string
	Type                       string // "classic", "consumer", "share" or "streams"
}

// Description is the result of Describe. Protocol and the members' metadata are set only if the group is stable.
type Description struct {
	State, ProtocolType, Protocol string
	Members                       []MemberDescription // sorted by member ID
}

// MemberDescription is one member of a Description.
type MemberDescription struct {
	MemberID, InstanceID, ClientID, ClientHost string
	Metadata, Assignment                       []byte
}
