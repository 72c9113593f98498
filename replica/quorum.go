package replica

import (
	"github.com/felixlog/felix/internal/ids"
)

// committedOffset returns the highest offset that at least quorum members have reached, or 0 if set has fewer members
// than that. Replica sets are small, so it uses a quadratic search that does not allocate.
func committedOffset(set []progress, quorum int) ids.Offset {
	var best ids.Offset
	for i := range set {
		candidate := set[i].match
		if candidate <= best {
			continue
		}
		holders := 0
		for j := range set {
			if set[j].match >= candidate {
				holders++
			}
		}
		if holders >= quorum {
			best = candidate
		}
	}
	return best
}

// progress is the leader's view of how much of the log one replica has stored.
type progress struct {
	broker ids.BrokerID
	match  ids.Offset // the replica has stored every record below this offset; never decreases within an epoch
	round  int64      // latest confirmation round that the replica has acknowledged
}

// confirmedRound returns the latest leadership confirmation round (see Term.Confirm) that at least quorum members
// have acknowledged.
func confirmedRound(set []progress, quorum int) int64 {
	rounds := make([]progress, 0, 8)
	for _, p := range set {
		rounds = append(rounds, progress{match: ids.Offset(p.round)})
	}
	return int64(committedOffset(rounds, quorum))
}
