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
func (s *Service) writeMarkers(
	ctx context.Context, marker replica.EndTransaction, partitions []ids.ShardID,
) (remaining []ids.ShardID, _ error) {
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
			case errcode.OK, errcode.InvalidTxnState, errcode.TransactionCoordinatorFenced:
			case errcode.InvalidProducerEpoch:
				epochLost = errEpochLost
			default:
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
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		if err := s.node.Sync(ctx); err != nil { // the partition may be newer than the image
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
