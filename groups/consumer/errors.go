package consumer

import "github.com/felixlog/felix/internal/errcode"

var (
	errUnknownMember  = errcode.New(errcode.UnknownMember, "not a member of the group")
	errFencedEpoch    = errcode.New(errcode.FencedMemberEpoch, "wrong member epoch; abandon all partitions and rejoin")
	errStaleEpoch     = errcode.New(errcode.StaleMemberEpoch, "stale member epoch; retry after the next heartbeat")
	errFencedInstance = errcode.New(errcode.FencedInstanceID, "another member has this instance id")
	errUnreleased     = errcode.New(errcode.UnreleasedInstanceID, "the member with this instance id has not left")
	errAssignor       = errcode.New(errcode.UnsupportedAssignor, "the supported assignors are uniform and range")
	errFull           = errcode.New(errcode.GroupMaxSizeReached, "the group has reached its member or memory limit")
	errGeneration     = errcode.New(errcode.IllegalGeneration, "generation does not match the member's epoch")
	errProtocol       = errcode.New(errcode.InconsistentGroupProtocol, "no protocol in common with the group")
	errRejoin         = errcode.New(errcode.RebalanceInProgress, "the member must rejoin")
	errCommitVersion  = errcode.New(errcode.UnsupportedVersion, "this member requires OffsetCommit version 9 or later")
)
