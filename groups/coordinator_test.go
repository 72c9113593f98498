package groups

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// When leadership returns, the coordinator resumes from the log.
func TestLeadershipLossFailsPendingRequests(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	member := h.newStableGroup(testKey)
	log.Pause()
	done := h.commit(testKey, member.MemberID, member.Generation, 4)
	waits := h.join(testKey, "") // starts a rebalance that waits for the first member
	log.Resign()
	h.setImage(h.buildImage(2, topicA, topicB))
	wantErr(t, receive(t, done).err, ErrNotCoordinator)
	wantErr(t, receive(t, waits).Err, ErrNotCoordinator)
	h.waitLoaded()
	wantErr(t, h.c.Heartbeat(testKey, member.MemberID, "", member.Generation), ErrNotCoordinator)
	wantErr(t, h.c.List("t", 0, func(Listing) bool { return true }), nil)

	log.Lead()
	log.Resume()
	h.setImage(h.buildImage(3, topicA, topicB))
	h.waitLoaded()
	wantErr(t, h.c.Heartbeat(testKey, member.MemberID, "", member.Generation), nil)
	if got := h.offsetOf(testKey, 0); got != 4 {
		t.Errorf("offset %d, want 4, which was written but not acknowledged", got)
	}
	wantErr(t, receive(t, h.commit(testKey, member.MemberID, member.Generation, 5)).err, nil)
}

// Close also fails pending joins and rejects new requests.
func TestCloseWaitsForInFlightWrite(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	member := h.newStableGroup(testKey)
	waits := h.join(testKey, "")
	log.Pause()
	done := h.commit(testKey, member.MemberID, member.Generation, 4)
	closed := make(chan error, 1)
	go func() { closed <- h.c.Close(context.Background()) }()
	wantErr(t, receive(t, waits).Err, ErrNotCoordinator)
	wantNoResult(t, closed)
	wantErr(t, receive(t, h.commit(testKey, "", -1, 4)).err, ErrNotCoordinator)
	log.Commit()
	wantErr(t, receive(t, done).err, nil)
	wantErr(t, receive(t, closed), nil)
	wantErr(t, h.c.Heartbeat(testKey, member.MemberID, "", 1), ErrNotCoordinator)
}

func TestCloseStopsWaitingWhenContextIsCancelled(t *testing.T) {
	h := newHarness(t)
	h.log(testKey).Pause()
	done := h.commit(testKey, "", -1, 4)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	wantErr(t, h.c.Close(ctx), nil)
	wantErr(t, receive(t, done).err, ErrNotCoordinator)
	h.log(testKey).Commit() // a callback after Close must be harmless
}

func TestGroupsAreIsolatedByTenant(t *testing.T) {
	h := newHarness(t)
	other := Key{Tenant: "u", Group: testKey.Group}
	h.mustCommit(testKey, 1)
	h.mustCommit(other, 2)
	if a, b := h.offsetOf(testKey, 0), h.offsetOf(other, 0); a != 1 || b != 2 {
		t.Errorf("offsets %d %d, want 1 2", a, b)
	}
	want := []Listing{{Group: "g", State: "Empty", Type: "classic"}}
	if diff := cmp.Diff(want, h.list("u")); diff != "" {
		t.Errorf("list: %s", diff)
	}
	deleted := make(chan error, 1)
	h.c.Delete(other, func(err error) { deleted <- err })
	wantErr(t, receive(t, deleted), nil)
	if got := h.offsetOf(testKey, 0); got != 1 {
		t.Errorf("offset %d, want 1", got)
	}
}

// The mapping is part of the storage format, so these values must never change.
func TestShardOfIsStable(t *testing.T) {
	used := map[int32]int{}
	for i := range 1600 {
		used[shardOf(Key{Tenant: "default", Group: fmt.Sprintf("group-%d", i)})]++
	}
	for p, n := range used {
		if n < 50 || n > 150 {
			t.Errorf("shard %d has %d of 1600 groups", p, n)
		}
	}
	for k, want := range map[Key]int32{
		{Tenant: "default", Group: "billing"}: 1, {Tenant: "t", Group: "g"}: 0,
		{Tenant: "t", Group: "g", Incarnation: 7}: 0, {Tenant: "tg"}: 13, {}: 1,
	} {
		if got := shardOf(k); got != want {
			t.Errorf("%+v is in shard %d, want %d", k, got, want)
		}
	}
}

func TestNewEpochOfTheSameLeaderKeepsPendingRequests(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	log.Pause()
	done := h.commit(testKey, "", -1, 4)
	log.Lead()
	h.setImage(h.buildImage(2, topicA, topicB))
	log.Resume()
	wantErr(t, receive(t, done).err, nil)
}

func TestConfirmFailsWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		wantErr(t, h.c.Confirm(testKey), nil)
		log := h.log(testKey)
		log.Assign(metadata.Partition{Leader: self, Epoch: log.Replica.Epoch() + 1, Replicas: []ids.BrokerID{self, 2, 3}})
		wantErr(t, h.c.Confirm(testKey), ErrNotAvailable)
	})
}

// A new leader fences its followers first, so its term begins some time after the metadata has named it.
func TestShardLoadsWhenItsTermBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		member := h.newStableGroup(testKey)
		setTermError := func(err error) {
			h.mu.Lock()
			h.openErr = err
			h.mu.Unlock()
			h.opts.Host.TermChanged(ids.ShardID{Topic: metadata.GroupsTopicID, Partition: shardOf(testKey)})
			synctest.Wait()
		}
		h.log(testKey).Resign()
		synctest.Wait()
		setTermError(errcode.New(errcode.NotReady, "test: fencing"))
		wantErr(t, h.c.Heartbeat(testKey, member.MemberID, "", member.Generation), ErrNotCoordinator)
		wantErr(t, h.c.List("t", 0, func(Listing) bool { return true }), ErrLoading)
		h.log(testKey).Lead()
		setTermError(nil)
		wantErr(t, receive(t, h.commit(testKey, member.MemberID, member.Generation, 5)).err, nil)
	})
}

func TestMemberIDFitsInAKafkaString(t *testing.T) {
	longest := string(make([]byte, maxNameBytes))
	if id := newMemberID(&JoinRequest{ClientID: longest}); len(id) > maxNameBytes {
		t.Errorf("the member ID has %d bytes", len(id))
	}
}
