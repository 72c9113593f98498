package groups

import "github.com/felixlog/felix/internal/errcode"

// Errors returned by the Coordinator. Each maps to a Kafka error code.
var (
	ErrInvalidGroupID        = errcode.New(errcode.InvalidGroupID, "groups: group id is empty")
	ErrInvalidSessionTimeout = errcode.New(errcode.InvalidSessionTimeout,
		"groups: session timeout outside the permitted range")
	ErrInconsistentProtocol = errcode.New(errcode.InconsistentGroupProtocol,
		"groups: no protocol in common with the group")
	ErrGroupFull         = errcode.New(errcode.GroupMaxSizeReached, "groups: group is full")
	ErrMemberIDRequired  = errcode.New(errcode.MemberIDRequired, "groups: rejoin with the assigned member id")
	ErrFencedInstance    = errcode.New(errcode.FencedInstanceID, "groups: another member has this instance id")
	ErrUnknownMember     = errcode.New(errcode.UnknownMember, "groups: not a member of the group")
	ErrIllegalGeneration = errcode.New(errcode.IllegalGeneration,
		"groups: generation does not match the group's generation")
	ErrRebalanceInProgress    = errcode.New(errcode.RebalanceInProgress, "groups: the group is rebalancing")
	ErrOffsetMetadataTooLarge = errcode.New(errcode.OffsetMetadataTooLarge,
		"groups: metadata of a committed offset is too large")
	ErrNonEmptyGroup     = errcode.New(errcode.NonEmptyGroup, "groups: group has members")
	ErrGroupNotFound     = errcode.New(errcode.GroupIDNotFound, "groups: no such group")
	ErrSubscribedToTopic = errcode.New(errcode.GroupSubscribedToTopic, "groups: a member is subscribed to the topic")
	ErrLoading           = errcode.New(errcode.CoordinatorLoading, "groups: the coordinator is loading")
	ErrNotCoordinator    = errcode.New(errcode.NotCoordinator, "groups: this node does not coordinate the group")
	ErrNotAvailable      = errcode.New(errcode.CoordinatorNotAvailable, "groups: the coordinator is not available")
)

var (
	// ErrTooLarge is returned when a request's records do not fit in one log batch.
	ErrTooLarge = errcode.New(errcode.InvalidCommitOffsetSize, "groups: too large to be stored")
	// ErrTooManyGroups is returned when a new group would exceed the user's part of Options.MaxGroups or OffsetMemory.
	ErrTooManyGroups = errcode.New(errcode.GroupMaxSizeReached,
		"groups: the user's share of kafka.groups_max or of committed_offsets memory is full: delete unused groups")
)
