package replica

import "github.com/felixlog/felix/internal/ids"

// Reason explains why a shard does not serve or a follower is not in sync. It is empty if nothing is wrong.
type Reason string

// Reasons for a shard.
const (
	ReasonOpening      Reason = "opening"
	ReasonFencing      Reason = "fencing"
	ReasonNoQuorum     Reason = "no_quorum"
	ReasonLeaseExpired Reason = "lease_expired"
	ReasonHandover     Reason = "handover"
)

// Reasons for a follower.
const (
	ReasonUnreachable Reason = "unreachable"
	ReasonUnavailable Reason = "log_unavailable"
	ReasonDiskFailing Reason = "disk_failing"
	ReasonDiverged    Reason = "diverged" // halted, because its committed records differ from the leader's
	ReasonRecovering  Reason = "recovering"
	ReasonCatchingUp  Reason = "catching_up"
)

// Status describes a shard that this node leads. The offsets are those of its record log, and are 0 if the shard is
// not replicated and the log is not open.
type Status struct {
	Shard              ids.ShardID
	Epoch              ids.LeaderEpoch
	Reason             Reason
	HighWatermark, End ids.Offset
	Followers          []FollowerStatus
}

// FollowerStatus is a leader's view of a follower.
type FollowerStatus struct {
	Broker  ids.BrokerID
	Learner bool
	Lag     int64 // offsets that the follower has not acknowledged in this epoch, summed over the shard's logs
	Reason  Reason
}

// Stats counts events since the Manager was created.
type Stats struct {
	Terms, Handovers               int64 // of replicated shards
	Fetches                        int64 // requests by new leaders for records that they lacked
	Truncations, Resets, Conflicts int64 // of this node's logs
	Retransmissions                int64
}
