package journal

import (
	"math"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// ErrStalePromise means that the shard has accepted a higher leader epoch, or the same epoch from another leader.
var ErrStalePromise = errcode.New(errcode.FencedEpoch, "journal: another leader epoch or leader was already accepted")

// Promise is a replica's commitment to reject lower leader epochs, and other leaders at the same epoch.
type Promise struct {
	Shard  ids.ShardID
	Epoch  ids.LeaderEpoch
	Leader ids.NodeID
}

// SetPromises durably raises the promises of many shards with one sync. accepted[i] reports whether promises[i] is
// now in effect. Repeating the current promise is accepted and writes nothing.
func (j *Journal) SetPromises(promises []Promise) (accepted []bool, err error) {
	var records []record
	for _, p := range promises {
		if len(p.Leader) > math.MaxUint8 {
			return nil, errcode.Newf(errcode.InvalidRequest, "journal: node ID is too long (%d bytes)", len(p.Leader))
		}
		if p.Epoch > j.Get(p.Shard).PromiseEpoch {
			records = append(records, record{kind: kindPromise, shard: p.Shard, epoch: p.Epoch, leader: p.Leader})
		}
	}
	if len(records) > 0 {
		// state.apply compares the epochs again, so the order in the file decides between concurrent callers.
		if err := j.commit(true, false, records...); err != nil {
			return nil, err
		}
	}
	accepted = make([]bool, len(promises))
	for i, p := range promises {
		e := j.Get(p.Shard)
		accepted[i] = e.PromiseEpoch == p.Epoch && e.PromiseLeader == p.Leader
	}
	return accepted, nil
}

// SetPromise is SetPromises for one shard. It returns ErrStalePromise if the promise is not accepted.
func (j *Journal) SetPromise(shard ids.ShardID, epoch ids.LeaderEpoch, leader ids.NodeID) error {
	accepted, err := j.SetPromises([]Promise{{shard, epoch, leader}})
	if err == nil && !accepted[0] {
		return ErrStalePromise
	}
	return err
}
