package txn

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// errEpochLost reports that a partition has a later producer epoch than the coordinator, which has therefore been
// replaced or has lost the end of its log. The partition would reject the producer's next epochs too.
var errEpochLost = errors.New("a partition has a later producer epoch")

type markerRequest struct {
	Marker  replica.EndTransaction
	Targets []markerTarget
}

// markerTarget names a leader epoch, so that a delayed marker cannot reach a later leader, which would not recognize it
// as a copy.
type markerTarget struct {
	Shard ids.ShardID
	Epoch ids.LeaderEpoch
}

// writeMarkers implements Options.WriteMarkers with one concurrent request per leader.
//
// A request that has failed here may still arrive, even during the producer's next transaction. With KIP-890, the
// partition rejects it by its producer epoch. In the classic flow, the partition has meanwhile committed another
// marker for the same transaction, and rejects the delayed one as follows:
//
//   - If a newer coordinator sent the other marker, by the coordinator epoch, which is stored in the log.
//   - If this coordinator sent both to the same leader, by the serial, which that leader keeps in memory.
//   - If the partition has a new leader, which does not know the serial, by the leader epoch in markerTarget.
func (s *Service) writeMarkers(
	ctx context.Context, marker replica.EndTransaction, partitions []ids.ShardID,
) (remaining []ids.ShardID, _ error) {
	// Each attempt reads the metadata again, which is how a retry finds a partition's new leader.
	byLeader, err := s.routeMarkers(ctx, partitions)
	if err != nil {
		return partitions, err
	}
	var mu sync.Mutex
	var failure, epochLost error
	send := func(to ids.BrokerID, targets []markerTarget) {
		results, callErr := leader.CallBroker(ctx, s.leaders, markersMethod, to, &markerRequest{marker, targets})
		if callErr == nil && len(results) != len(targets) {
			callErr = errBadMessage
		}
		mu.Lock()
		defer mu.Unlock()
		for i, target := range targets {
			err := callErr
			if err == nil {
				err = results[i]
			}
			switch errcode.Of(err) {
			case errcode.OK:
				// The marker is committed, so every later leader of the partition has it.
			case errcode.InvalidTxnState:
				// By its serial, the partition already has this marker, and the open transaction is a later one.
			case errcode.TransactionCoordinatorFenced:
				// A newer coordinator has reached the partition. It is responsible for the transaction now, and this
				// term can no longer commit a Complete record.
			case errcode.InvalidProducerEpoch:
				// A retry would be rejected too.
				epochLost = errEpochLost
			default:
				// The partition has no leader or another one, or the outcome is unknown. A marker that was appended
				// but not committed may be lost in a failover, so only an acknowledgement ends the retries.
				remaining, failure = append(remaining, target.Shard), cmp.Or(failure, err)
			}
		}
	}
	var wg sync.WaitGroup
	for to, targets := range byLeader {
		if to != s.node.Self {
			wg.Go(func() { send(to, targets) })
		}
	}
	send(s.node.Self, byLeader[s.node.Self])
	wg.Wait()
	return remaining, errors.Join(failure, epochLost)
}

// routeMarkers groups partitions by leader, and omits those of deleted topics.
func (s *Service) routeMarkers(ctx context.Context, partitions []ids.ShardID) (map[ids.BrokerID][]markerTarget, error) {
	image := s.node.Image()
	absent := func(id ids.ShardID) bool {
		t := image.TopicByID(id.Topic)
		return t == nil || int(id.Partition) >= len(t.Partitions)
	}
	if slices.ContainsFunc(partitions, func(id ids.ShardID) bool { return absent(id) && !image.WasDeleted(id.Topic) }) {
		// The partition may be newer than this node's image. Treating it as deleted would complete the transaction
		// without its marker, so only the controller's latest metadata may show that it does not exist.
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		if err := s.node.Sync(ctx); err != nil {
			return nil, err
		}
		image = s.node.Image()
	}
	byLeader := map[ids.BrokerID][]markerTarget{}
	for _, id := range partitions {
		if !absent(id) {
			p := &image.TopicByID(id.Topic).Partitions[id.Partition]
			byLeader[p.Leader] = append(byLeader[p.Leader], markerTarget{id, p.Epoch})
		}
	}
	return byLeader, nil
}

// writeLocalMarkers appends all markers before it waits for any, so that they share syncs and round trips.
func (s *Service) writeLocalMarkers(ctx context.Context, req *markerRequest) []error {
	waits, results := make([]func() error, len(req.Targets)), make([]error, len(req.Targets))
	for i, target := range req.Targets {
		waits[i] = s.startMarker(ctx, target, req.Marker)
	}
	for i, wait := range waits {
		results[i] = wait()
	}
	return results
}

func (s *Service) startMarker(ctx context.Context, to markerTarget, m replica.EndTransaction) (wait func() error) {
	participant := s.node.Records
	if to.Shard.Topic == metadata.GroupsTopicID {
		participant = s.node.Offsets
	}
	if participant == nil {
		return func() error { return ErrNotAvailable }
	}
	wait, err := participant.WriteMarker(ctx, to.Shard, to.Epoch, m)
	if err != nil {
		return func() error { return err }
	}
	return wait
}
