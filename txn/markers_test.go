package txn

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// wantRemaining makes one attempt to write a commit marker to a partition, and checks whether it must be repeated.
func (s *serviceFixture) wantRemaining(id ids.ShardID, want bool) error {
	f := &s.fixture
	f.t.Helper()
	marker := replica.EndTransaction{ProducerID: f.producer.ID, Commit: true}
	remaining, err := s.writeMarkers(f.t.Context(), marker, []ids.ShardID{id})
	if slices.Contains(remaining, id) != want {
		f.t.Fatalf("%v remain after error %v; want the partition to remain: %t", remaining, err, want)
	}
	return err
}

func TestMarkerReachesTheLeaderInItsEpoch(t *testing.T) {
	for _, leader := range []ids.BrokerID{localBroker, remoteBroker} {
		runService(t, func(_ context.Context, s *serviceFixture, f *fixture) {
			s.putTopic(partitions[0].Topic, 1, leader)
			f.want(s.wantRemaining(partitions[0], false), nil)
			if got, want := s.target.Load(), (markerTarget{partitions[0], leaderEpoch}); got == nil || *got != want {
				t.Fatalf("broker %d got a marker for %v, want %v", leader, got, want)
			}
			f.wantMarker(f.producer, true)
		})
	}
}

func TestMarkerIsRepeatedOnlyIfThePartitionMayLackIt(t *testing.T) {
	runService(t, func(_ context.Context, s *serviceFixture, f *fixture) {
		for kind, repeated := range map[errcode.Kind]bool{
			errcode.InvalidTxnState: false, errcode.TransactionCoordinatorFenced: false, errcode.InvalidProducerEpoch: false,
			errcode.NotLeader: true, errcode.Unacknowledged: true, errcode.StorageFailed: true,
		} {
			s.reject = errcode.New(kind, "rejected")
			if err := s.wantRemaining(partitions[0], repeated); repeated && errcode.Of(err) != kind {
				t.Errorf("got %v, want an error of kind %v", err, kind)
			}
			f.wantMarker(f.producer, true)
		}
	})
}

func TestMarkerIsRepeatedAfterAResponseWithoutItsResult(t *testing.T) {
	runService(t, func(_ context.Context, s *serviceFixture, f *fixture) {
		defer markersMethod.Handle(s.node.RPC, func(context.Context, ids.NodeID, *markerRequest) ([]error, error) {
			return nil, nil
		})()
		f.want(s.wantRemaining(partitions[0], true), errBadMessage)
	})
}

func TestOnlyTheLatestMetadataShowsThatAPartitionNeedsNoMarker(t *testing.T) {
	errNoController := errors.New("no controller")
	runService(t, func(_ context.Context, s *serviceFixture, f *fixture) {
		newTopic, newPartition := ids.ShardID{Topic: ids.TopicID{2}}, partitions[1]
		for _, id := range []ids.ShardID{newTopic, newPartition} {
			s.node.Sync = func(context.Context) error { return errNoController }
			f.want(s.wantRemaining(id, true), errNoController)

			s.node.Sync = func(context.Context) error { return nil }
			if f.want(s.wantRemaining(id, false), nil); len(f.markers) > 0 {
				t.Fatalf("%v does not exist, but got a marker", id)
			}

			s.node.Sync = func(context.Context) error {
				s.putTopic(id.Topic, 2, remoteBroker)
				return nil
			}
			f.want(s.wantRemaining(id, false), nil)
			f.wantMarker(f.producer, true)
		}
	})
}

func TestKnownAndDeletedPartitionsNeedNoController(t *testing.T) {
	runService(t, func(_ context.Context, s *serviceFixture, f *fixture) {
		s.node.Sync = func(context.Context) error { return errors.New("no controller") }
		deleted := ids.ShardID{Topic: ids.TopicID{2}}
		s.changeImage(func(b *metadata.Builder) { b.RecordDeletions([]ids.TopicID{deleted.Topic}) })
		f.want(s.wantRemaining(deleted, false), nil)
		f.want(s.wantRemaining(partitions[0], false), nil)
		f.wantMarker(f.producer, true)
	})
}

func TestMarkerForTheGroupsTopicGoesToTheOffsets(t *testing.T) {
	runService(t, func(_ context.Context, s *serviceFixture, f *fixture) {
		groups := ids.ShardID{Topic: metadata.GroupsTopicID}
		s.putTopic(groups.Topic, metadata.GroupsPartitions, localBroker)
		f.want(s.wantRemaining(groups, true), ErrNotAvailable)
		offsets := s.addOffsets()
		f.want(s.wantRemaining(groups, false), nil)
		offsets.fixture.wantMarker(f.producer, true)
	})
}
