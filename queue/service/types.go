package service

import (
	"context"

	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/queue/queuetypes"
)

// Front ends use these names of package queue, which they may not import. That keeps them from opening a partition's
// queue without the rules of this package.
type (
	// Reader reads the records of a poll; see queue.Reader.
	Reader = queue.Reader
	// Span is a range of offsets for a Reader to fill.
	Span = queue.Span
	// Record is a record as a Reader has encoded it.
	Record = queue.Record
	// PollRequest holds the arguments of a poll.
	PollRequest = queue.PollRequest
	// Poller is a poll in steps.
	Poller = queue.Poller
	// Consumer identifies the sender of a poll.
	Consumer = queue.Consumer
	// Delivery identifies a delivery of a record.
	Delivery = queue.Delivery
	// Update is a change to one job.
	Update = queue.Update
	// AckRange is an acknowledgement of a share consumer.
	AckRange = queue.AckRange
	// Info describes a queue on one partition.
	Info = queue.Info
	// Seen is queue.Seen.
	Seen = queue.Seen
	// JobInfo describes a job, with its record as a Reader has encoded it.
	JobInfo = queue.JobInfo
	// JobState is the state of a job.
	JobState = queue.JobState
	// Failure is the latest error that was reported for a job.
	Failure = queue.Failure
	// Outcome is the result of a cancellation.
	Outcome = queue.Outcome
	// PageQuery asks for a part of a queue's state, for a mirror.
	PageQuery = queue.PageQuery
)

// See package queue.
const (
	AckAccept  = queue.AckAccept
	AckRelease = queue.AckRelease
	AckReject  = queue.AckReject
	AckRenew   = queue.AckRenew
	AckRefund  = queue.AckRefund

	Earliest = queue.Earliest
	Latest   = queue.Latest

	Started  = queue.Started
	Reserved = queue.Reserved

	JobWaiting  = queue.JobWaiting
	JobDead     = queue.JobDead
	JobBlocked  = queue.JobBlocked
	JobFinished = queue.JobFinished

	MaxGroupNameBytes    = queue.MaxGroupNameBytes
	MaxListedDeadLetters = queue.MaxListedDeadLetters

	PageFormat        = queue.PageFormat
	MaxPageQueries    = queue.MaxPageQueries
	MaxRequestEntries = queue.MaxRequestEntries
)

// See package queue.
var (
	ErrClaimLost = queue.ErrClaimLost
	ErrDeleted   = queue.ErrDeleted
	ErrNoGroup   = queue.ErrNoGroup
	ErrNoJob     = queue.ErrNoJob

	CutFailure     = queuetypes.CutFailure
	ParsePageQuery = queue.ParsePageQuery
)

// Wait is queue.Wait.
func Wait(ctx context.Context, pollers ...*Poller) bool { return queue.Wait(ctx, pollers...) }
