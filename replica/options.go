package replica

import (
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
)

// TickInterval is how often Manager.Tick must be called.
const TickInterval = 100 * time.Millisecond

// Storage opens and removes logs for a Manager. Its methods are called without locks and may block.
type Storage interface {
	// Exists reports whether the log has or should have files. Otherwise it counts as empty and is opened only when it
	// receives records. If in doubt, Exists must return true.
	Exists(id ids.ShardID) bool
	// Open opens the log, unless it is open, and passes it to Manager.Attach. A failure is retried.
	Open(id ids.ShardID) error
	// Drop closes the log, if it is open, and deletes it, so that the next Open yields an empty log. Its Replica is
	// already closed and must be forgotten. A failure is retried.
	Drop(id ids.ShardID) error
}

// ManagerOptions configures a Manager. All functions are optional.
type ManagerOptions struct {
	Self    ids.BrokerID
	Storage Storage
	Logger  *zap.Logger

	// LeaseValid reports whether the node holds its lease. It is called with locks held. Nil means an infinite lease.
	LeaseValid func() bool
	// LeaseDuration is how long a Quorum shard's term outlasts the loss of its majority. Default 10 s.
	LeaseDuration time.Duration
	// MaxLag is how long a reachable follower may trail the leader and remain in sync. Default 10 s.
	MaxLag time.Duration
	// TransferBytes is the size of a MsgAppend, unless a single batch is larger. Default 1 MiB.
	TransferBytes int

	// These functions signal work for Pull, Proposals and RunJob. They are called with locks held, so they must neither
	// block nor call the Manager.
	WakeSender   func(peer ids.BrokerID)
	WakeProposer func()
	WakeWorker   func()

	// OnChange is called without locks when the result of Replica.Serving has changed for an attached log. Any method
	// of the Manager except Attach may call it, so it must not block.
	OnChange func(id ids.ShardID)
}
