package roster

import "github.com/felixlog/felix/internal/errcode"

// Errors that reject a member's request. Each maps to a Kafka error code.
var (
	ErrUnknownMember  = errcode.New(errcode.UnknownMember, "not a member of the group")
	ErrFencedEpoch    = errcode.New(errcode.FencedMemberEpoch, "wrong member epoch; abandon all partitions and rejoin")
	ErrStaleEpoch     = errcode.New(errcode.StaleMemberEpoch, "stale member epoch; retry after the next heartbeat")
	ErrFencedInstance = errcode.New(errcode.FencedInstanceID, "another member has this instance id")
	ErrUnreleased     = errcode.New(errcode.UnreleasedInstanceID, "the member with this instance id has not left")
	ErrFull           = errcode.New(errcode.GroupMaxSizeReached, "the group has reached its member or memory limit")
	ErrCommitVersion  = errcode.New(errcode.UnsupportedVersion, "this member requires OffsetCommit version 9 or later")
)
