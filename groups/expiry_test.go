package groups

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// recreatedKey is testKey after its tenant has been recreated with incarnation 7.
var recreatedKey = Key{Tenant: testKey.Tenant, Incarnation: 7, Group: testKey.Group}

// A recreated tenant never sees the old tenant's groups: not before the deletion is applied, after it, or after a
// restart.
func TestTenantDeletionRemovesGroups(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 1, 2)
	live := Key{Tenant: "t", Group: "live"}
	h.newStableGroup(live)
	waiting := h.join(live, "") // starts a rebalance that waits for the first member
	stays := Key{Tenant: "u", Group: "g"}
	h.mustCommit(stays, 9)

	// The coordinator has not seen the deletion yet.
	if got := h.offsetOf(recreatedKey, 0); got != -1 {
		t.Errorf("recreated tenant sees offset %d", got)
	}
	if err := h.c.List("t", recreatedKey.Incarnation, func(o Listing) bool {
		t.Errorf("recreated tenant lists %+v", o)
		return true
	}); err != nil {
		t.Error(err)
	}
	if _, err := h.c.Describe(recreatedKey); err == nil {
		t.Error("recreated tenant can describe the old group")
	}
	h.mustCommit(recreatedKey, 5)

	h.setImage(h.recreateTenant(7, "t"))
	if r := receive(t, waiting); r.Err == nil {
		t.Errorf("join of a deleted group succeeded: %+v", r)
	}
	testutil.Eventually(t, "the groups are gone", func() bool { return len(h.list("t")) == 0 })
	for range 2 {
		if got, old, other := h.offsetOf(recreatedKey, 0), h.offsetOf(testKey, 0), h.offsetOf(stays, 0); got != 5 ||
			old != -1 || other != 9 {
			t.Errorf("offsets: new tenant %d, old one %d, another tenant %d, want 5, -1, 9", got, old, other)
		}
		h.c.ExpireOnce()
		h.restart()
	}
	// Restore the original incarnation to show that tombstones were written.
	b := metadata.NewBuilder(h.currentImage())
	b.DeleteTenant("t")
	b.PutTenant(metadata.Tenant{Name: "t"})
	h.mu.Lock()
	h.img = b.Build(9)
	h.mu.Unlock()
	h.restart()
	if n := len(h.list("t")); n != 0 {
		t.Errorf("%d groups reappeared after a restart", n)
	}
}

func TestLoadRemovesGroupsOfDeletedTenant(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 1)
	wantErr(t, h.c.Close(t.Context()), nil)
	h.img = h.recreateTenant(7, "t")
	h.start()
	if got := h.offsetOf(testKey, 0); got != -1 {
		t.Errorf("offset %d was not deleted", got)
	}
	testutil.Eventually(t, "the tombstone is written", func() bool {
		s, err := replay(t, h.log(testKey))
		return err == nil && len(s.groups) == 0
	})
}

// A request that races with its tenant's deletion can create such a group.
func TestGroupCreatedAfterTenantDeletionIsPurged(t *testing.T) {
	h := newHarness(t)
	h.setImage(h.recreateTenant(7, "t"))
	h.mustCommit(testKey, 1)
	if got := h.offsetOf(recreatedKey, 0); got != -1 {
		t.Errorf("the new tenant sees offset %d", got)
	}
	h.c.ExpireOnce()
	testutil.Eventually(t, "the group is gone", func() bool { return h.offsetOf(testKey, 0) == -1 })
}

// Apply may receive an image that predates a tenant or topic for which offsets have already been committed.
func TestStaleImageDoesNotPurgeNewOffsets(t *testing.T) {
	between := func(h *harness) *metadata.Image {
		b := metadata.NewBuilder(h.currentImage())
		b.DeleteTenant("t")
		b.SetLastTenantDeletion(7)
		return b.Build(7)
	}
	tests := []struct {
		name   string
		late   func(*harness) *metadata.Image
		newest func(*harness) *metadata.Image
		key    Key
	}{
		{"tenant_recreated", between, func(h *harness) *metadata.Image { return h.recreateTenant(7, "t") }, recreatedKey},
		{"topic_created", func(h *harness) *metadata.Image { return h.buildImage(1) }, func(h *harness) *metadata.Image {
			return h.buildImage(1, topicA)
		}, testKey},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := newHarness(t)
			h.mustCommit(testKey, 1)
			late, newest := tt.late(h), tt.newest(h)
			h.mu.Lock()
			h.img = newest
			h.mu.Unlock()
			h.mustCommit(tt.key, 5)
			h.c.Apply(late)
			h.c.ExpireOnce()
			h.restart()
			if got := h.offsetOf(tt.key, 0); got != 5 {
				t.Errorf("offset %d, want the 5 that was acknowledged", got)
			}
		})
	}
}

// A new leader's metadata can lag the log. The groups are purged only once their tenant is known to be deleted.
func TestLoadKeepsGroupsOfTenantNotYetInMetadata(t *testing.T) {
	h := newHarness(t)
	h.setImage(h.recreateTenant(7, "t"))
	known := h.currentImage()
	h.mustCommit(recreatedKey, 5)
	b := metadata.NewBuilder(known)
	b.DeleteTenant("t")
	behind := b.Build(6)
	for _, step := range []struct {
		img  *metadata.Image
		want int64
	}{{behind, 5}, {known, 5}} {
		h.mu.Lock()
		h.img = step.img
		h.mu.Unlock()
		h.restart()
		h.c.ExpireOnce()
		if got := h.offsetOf(recreatedKey, 0); got != step.want {
			t.Errorf("offset %d, want %d", got, step.want)
		}
	}
	h.setImage(h.recreateTenant(9, "t"))
	testutil.Eventually(t, "the group is gone", func() bool { return h.offsetOf(recreatedKey, 0) == -1 })
}

// A group that is left without offsets is removed by the next expiry pass.
func TestTopicDeletionRemovesOffsets(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 1, 2)
	ch := make(chan itemResults, 1)
	h.c.Commit(&CommitRequest{Key: Key{Tenant: "t", Group: "both"}, Generation: -1, RetentionMs: -1, Offsets: []OffsetCommit{
		{Topic: topicA, Offset: 3}, {Topic: topicB, Offset: 4},
	}}, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	wantErr(t, receive(t, ch).err, nil)

	h.setImage(h.buildImage(1, topicB)) // same leader epoch, so no reload
	testutil.Eventually(t, "offsets are gone", func() bool {
		all, err := h.c.AllOffsets(testKey)
		return err == nil && len(all) == 0
	})
	if got := h.offsetOf(Key{Tenant: "t", Group: "both"}, 0); got != -1 {
		t.Errorf("offset %d of the deleted topic remains", got)
	}
	h.c.ExpireOnce()
	if diff := cmp.Diff([]Listing{{Group: "both", State: "Empty", Type: "classic"}}, h.list("t")); diff != "" {
		t.Errorf("groups: %s", diff)
	}
	h.restart()
	if n := len(h.list("t")); n != 1 {
		t.Errorf("%d groups after a restart, want 1", n)
	}
}

func TestLoadRemovesOffsetsOfDeletedTopic(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 1)
	wantErr(t, h.c.Close(t.Context()), nil)
	h.img = h.buildImage(2, topicB)
	h.start()
	testutil.Eventually(t, "the offset is gone", func() bool { return h.offsetOf(testKey, 0) == -1 })
	h.img = h.buildImage(3, topicA, topicB) // restore the topic to show that a tombstone was written
	h.restart()
	if got := h.offsetOf(testKey, 0); got != -1 {
		t.Errorf("offset %d reappeared", got)
	}
}

func TestFastClockExpiresNoOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clusterTime, key := time.Now(), Key{Tenant: "t", Group: "g"}
		h := newHarness(t, func(o *Options) {
			o.OffsetRetention, o.ClusterNow = time.Minute, func() time.Time { return clusterTime }
		})
		h.mustCommit(key, 1)
		time.Sleep(2 * time.Minute)
		h.c.ExpireOnce()
		synctest.Wait()
		if got := h.offsetOf(key, 0); got != 1 {
			t.Errorf("the committed offset is %d", got)
		}
	})
}

func TestSlowClockDoesNotShortenOffsetRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, func(o *Options) {
			o.OffsetRetention, o.LatestNow = time.Minute, func() time.Time { return time.Now().Add(time.Hour) }
		})
		h.mustCommit(testKey, 1)
		time.Sleep(time.Hour)
		h.c.ExpireOnce()
		synctest.Wait()
		if got := h.offsetOf(testKey, 0); got != 1 {
			t.Errorf("the committed offset is %d", got)
		}
	})
}

func TestOffsetsExpireAfterRetention(t *testing.T) {
	testutil.SlowWithRace(t)
	const week = 7 * 24 * time.Hour
	simple, live, empty, short := Key{Tenant: "t", Group: "simple"}, Key{Tenant: "t", Group: "live"},
		Key{Tenant: "t", Group: "empty"}, Key{Tenant: "t", Group: "short"}
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, func(o *Options) { o.ExpiryInterval, o.MaxSessionTimeout = 1000*time.Hour, 2*week })
		h.mustCommit(simple, 1)
		ch := make(chan itemResults, 1)
		h.c.Commit(&CommitRequest{
			Key: short, Generation: -1, RetentionMs: 1000, Offsets: []OffsetCommit{{Topic: topicA, Offset: 1}},
		},
			func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
		wantErr(t, receive(t, ch).err, nil)
		r := h.newStableGroup(live)
		e := h.newStableGroup(empty)
		h.c.Commit(&CommitRequest{Key: live, MemberID: r.MemberID, Generation: r.Generation, RetentionMs: -1, Offsets: []OffsetCommit{
			{Topic: topicA, Offset: 1}, {Topic: topicB, Offset: 2},
		}}, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
		wantErr(t, receive(t, ch).err, nil)
		wantErr(t, receive(t, h.commit(empty, e.MemberID, e.Generation, 1)).err, nil)

		// advance sends heartbeats for d and then runs expiry. It keeps the live group's member alive, and the empty
		// group's too if both is set.
		advance := func(d time.Duration, both bool) {
			for ; d > 0; d -= 5 * time.Second {
				time.Sleep(5 * time.Second)
				wantErr(t, h.c.Heartbeat(live, r.MemberID, "", r.Generation), nil)
				if both {
					wantErr(t, h.c.Heartbeat(empty, e.MemberID, "", e.Generation), nil)
				}
			}
			h.c.ExpireOnce()
			synctest.Wait()
		}
		wantGroups := func(want ...Key) {
			t.Helper()
			var got, names []string
			for _, o := range h.list("t") {
				got = append(got, o.Group)
			}
			for _, k := range want {
				names = append(names, k.Group)
			}
			if diff := cmp.Diff(names, got); diff != "" {
				t.Errorf("groups: %s", diff)
			}
		}
		advance(2*time.Second, true)
		wantGroups(empty, live, simple) // the commit with 1 s retention has expired
		advance(24*time.Hour, true)
		h.leave(empty, e.MemberID)
		advance(week-24*time.Hour, false)
		wantGroups(empty, live) // simple's retention counts from its commit
		if a, _, _ := h.c.Offset(live, topicA, 0); a.Offset != 1 {
			t.Error("an offset of a subscribed topic expired")
		}
		if _, ok, _ := h.c.Offset(live, topicB, 0); ok {
			t.Error("an offset of an unsubscribed topic did not expire")
		}
		advance(24*time.Hour, false)
		wantGroups(live) // empty's retention counts from when its member left
		h.restart()
		synctest.Wait()
		wantGroups(live)
		wantErr(t, h.c.Close(t.Context()), nil)
	})
}

func TestLoadKeepsOffsetsOfTopicNotYetInMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.mustCommit(testKey, 5)
		lagging := metadata.NewBuilder(h.img)
		lagging.DeleteTopic(h.img.TopicByID(topicA)) // absent, but not recorded as deleted
		h.img = lagging.Build(1)
		h.restart()
		h.c.ExpireOnce()
		synctest.Wait()
		if got := h.offsetOf(testKey, 0); got != 5 {
			t.Errorf("offset %d, want 5", got)
		}
	})
}
