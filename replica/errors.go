package replica

import "github.com/felixlog/felix/internal/errcode"

var (
	// ErrClosed is returned to appends and waiters after the replica is closed.
	ErrClosed = errcode.New(errcode.NotLeader, "replica: closed")
	// ErrDeleted is returned to appends and waiters after the stream is deleted.
	ErrDeleted = errcode.New(errcode.UnknownShard, "replica: stream deleted")
	// ErrStopped is returned to appends, waiters and readers of unsynced records after a failed sync.
	ErrStopped = errcode.New(errcode.StorageFailed, "replica: stopped after a failed sync")
	// ErrNotReady means that this node is the assigned leader, but has not established its term yet.
	ErrNotReady = errcode.New(errcode.NotReady, "replica: the leader is not ready yet")
	// ErrNotFollowing ends the Term of a follower, or means that it cannot have one now.
	ErrNotFollowing = errcode.New(errcode.NotLeader, "replica: not a readable follower")
	// ErrHandover rejects an append while the leadership moves to another node. The term has not necessarily ended.
	ErrHandover = errcode.New(errcode.NotReady, "replica: the leadership is being handed over")
	// ErrLeaseExpired means that the shard requires the node's lease, which has expired.
	ErrLeaseExpired = errcode.New(errcode.NotReady, "replica: the leader's lease has expired")
	// ErrNoMajority is returned by Term.CheckMajority.
	ErrNoMajority = errcode.New(errcode.NotEnoughReplicas, "replica: the leader cannot reach a majority of replicas")
	// ErrTooFewCopies fails a wait for committed records when fewer replicas are in sync than its level requires.
	ErrTooFewCopies = errcode.New(errcode.NotEnoughReplicasAfterAppend,
		"replica: written, but fewer replicas than min.insync.replicas are in sync")
	// ErrFencedEpoch means that the caller's leader epoch is older than the replica's (KIP-320).
	ErrFencedEpoch = errcode.New(errcode.FencedEpoch, "replica: leader epoch is older than the current one")
	// ErrUnknownEpoch means that the caller's leader epoch is newer than the replica's (KIP-320).
	ErrUnknownEpoch = errcode.New(errcode.UnknownEpoch, "replica: leader epoch is newer than the current one")
)

// ErrNotMirroring rejects a mirror's change to a topic that it no longer copies.
var ErrNotMirroring = errcode.New(errcode.PolicyViolation, "replica: the topic is not being mirrored")
