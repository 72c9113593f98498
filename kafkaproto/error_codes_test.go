package kafkaproto

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestShardErrorsMapToCoordinatorErrors(t *testing.T) {
	const join, heartbeat, commit, fetch, remove, describe = 11, 12, keyOffsetCommit, 9, 42, 15
	cases := []struct {
		kind         errcode.Kind
		key, version int16
		want         errcode.Kind
	}{
		{errcode.NotLeader, join, 9, errcode.NotCoordinator},
		{errcode.LeadershipLost, commit, 9, errcode.NotCoordinator},
		{errcode.StorageFailed, commit, 9, errcode.NotCoordinator},
		{errcode.QuorumTimeout, commit, 9, errcode.CoordinatorNotAvailable},
		{errcode.NotEnoughReplicas, commit, 9, errcode.CoordinatorNotAvailable},
		{errcode.NoLeader, fetch, 9, errcode.CoordinatorNotAvailable},
		{errcode.BatchTooLarge, commit, 9, errcode.InvalidCommitOffsetSize},
		{errcode.GroupMaxSizeReached, commit, 9, errcode.InvalidCommitOffsetSize},
		{errcode.GroupMaxSizeReached, join, 9, errcode.GroupMaxSizeReached},
		{errcode.BatchTooLarge, join, 9, errcode.Internal},
		{errcode.GroupIDNotFound, commit, 8, errcode.IllegalGeneration},
		{errcode.GroupIDNotFound, commit, 9, errcode.GroupIDNotFound},
		{errcode.GroupIDNotFound, heartbeat, 4, errcode.UnknownMember},
		{errcode.GroupIDNotFound, remove, 2, errcode.GroupIDNotFound},
		{errcode.GroupIDNotFound, describe, 6, errcode.GroupIDNotFound},
		{errcode.UnknownShard, commit, 9, errcode.UnknownShard},
		{errcode.UnknownTopicID, commit, 10, errcode.UnknownTopicID},
		{errcode.CoordinatorLoading, join, 0, errcode.CoordinatorLoading},
		{errcode.MemberIDRequired, join, 4, errcode.MemberIDRequired},
	}
	for _, tc := range cases {
		if got := wireCode(tc.kind, tc.key, tc.version); got != tc.want.Kafka() {
			t.Errorf("%v of API %d version %d: %d, want %d", tc.kind, tc.key, tc.version, got, tc.want.Kafka())
		}
	}
}

func TestErrorCodesAreNotFatalToClients(t *testing.T) {
	tolerated := map[int16]bool{
		0: true, 6: true, 9: true, 56: true, 74: true, 78: true, 3: true, 100: true, 103: true, 1: true, 29: true,
		75: true, -1: true, 2: true,
	}
	topLevel := map[errcode.Kind]bool{
		errcode.FetchSessionIDNotFound: true, errcode.InvalidFetchSessionEpoch: true,
		errcode.FetchSessionTopicIDError: true,
		errcode.UnsupportedVersion:       true,
	}
	for _, k := range errcode.Kinds() {
		if k == errcode.FetchTimedOut {
			continue // only a held fetch has this error, and the Java consumer's fetches have another form
		}
		for version := int16(4); version <= 18; version++ {
			if code := wireCode(k, keyFetch, version); !tolerated[code] && !topLevel[k] {
				t.Errorf("%v in v%d maps to %d, which is fatal to the Java consumer", k, version, code)
			}
		}
		if code := wireCode(k, keyProduce, 9); code == 89 {
			t.Errorf("%v maps to 89, which is fatal to producers", k)
		}
	}
}

func TestTxnOffsetCommitHasEpochErrorsFromVersion6(t *testing.T) {
	for _, k := range []errcode.Kind{errcode.StaleMemberEpoch, errcode.GroupIDNotFound} {
		if old, got := wireCode(k, 28, 5), wireCode(k, 28, 6); old != errcode.IllegalGeneration.Kafka() || got != k.Kafka() {
			t.Errorf("%v is %d in version 5 and %d in version 6", k, old, got)
		}
	}
}
