package kafkaconfig

import (
	"fmt"
)

// Consistency determines when a write is committed.
type Consistency uint8

// Consistency levels. ConsistencyDefault depends on the replication factor; see Resolve.
const (
	ConsistencyDefault Consistency = iota
	// ConsistencyLeader commits a record once the leader and every promotable follower have stored it. The leader can
	// make its followers non-promotable, and then commits alone.
	ConsistencyLeader
	// ConsistencyQuorum commits a record once a majority of the replicas have stored it.
	ConsistencyQuorum
	// ConsistencyReported is how Quorum is enforced while Topic.Reported is set. Clients cannot select it.
	ConsistencyReported
)

// String returns the topic config value: "", "leader" or "quorum".
func (c Consistency) String() string {
	switch c {
	case ConsistencyLeader:
		return "leader"
	case ConsistencyQuorum, ConsistencyReported:
		return "quorum"
	default:
		return ""
	}
}

// ParseConsistency is the inverse of Consistency.String. It rejects unknown values.
func ParseConsistency(s string) (Consistency, error) {
	switch s {
	case "":
		return ConsistencyDefault, nil
	case "leader":
		return ConsistencyLeader, nil
	case "quorum":
		return ConsistencyQuorum, nil
	default:
		return ConsistencyDefault, fmt.Errorf("unknown consistency %q: use leader or quorum", s)
	}
}

// Resolve replaces ConsistencyDefault with ConsistencyQuorum for three or more replicas and ConsistencyLeader
// otherwise. A quorum of two replicas could not tolerate any failure.
func (c Consistency) Resolve(replicas int) Consistency {
	switch {
	case c != ConsistencyDefault:
		return c
	case replicas >= 3:
		return ConsistencyQuorum
	default:
		return ConsistencyLeader
	}
}
