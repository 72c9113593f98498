package liveness

import "time"

// TickInterval is how often Monitor.Step must be called in the absence of other events.
const TickInterval = 100 * time.Millisecond

const (
	// retryDelay is the wait after a failed heartbeat or proposal.
	retryDelay = 100 * time.Millisecond
	// urgentInterval limits the time between heartbeats of a broker that suspects another or is itself unavailable.
	urgentInterval = 500 * time.Millisecond
	// suspicionLifetime is how long a suspicion counts without being repeated.
	suspicionLifetime = 4 * urgentInterval
	// registrationGrace is the time that other nodes get to connect to a new process before their suspicions count.
	registrationGrace = time.Second
	// pauseThreshold is the gap between two steps from which the monitor concludes that it was not running.
	pauseThreshold = 10 * TickInterval
	// scanInterval limits how often metadata changes alone make the monitor scan all shards.
	scanInterval = 500 * time.Millisecond

	// An unreachable node gets no leadership for minBackoff. The time doubles up to maxBackoff if the node becomes
	// unreachable again within maxBackoff of recovering.
	minBackoff = time.Second
	maxBackoff = 16 * time.Second
)

// Timing holds the liveness settings.
type Timing struct {
	Heartbeat time.Duration // time between heartbeats
	Expiry    time.Duration // silence after which a node has expired
}

// Lease returns how long a broker may serve after sending a heartbeat that was accepted.
func (t Timing) Lease() time.Duration { return t.Expiry * 3 / 4 }

// NextHeartbeat returns the time from an accepted heartbeat to the next. urgent reports that the broker has suspects
// or is not available.
func (t Timing) NextHeartbeat(urgent bool) time.Duration {
	d := min(t.Heartbeat, t.Lease()/2)
	if urgent {
		return min(d, urgentInterval)
	}
	return d
}

// downAfter returns the silence after which a node that registered with the given expiry is down. Honouring both
// settings keeps leases safe while a change of the settings is rolled out.
func (t Timing) downAfter(nodeExpiry time.Duration) time.Duration {
	expiry := max(t.Expiry, nodeExpiry)
	return expiry + expiry/4 // the margin allows for clock drift
}
