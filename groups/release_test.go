package groups

import (
	"strconv"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// release runs r on the shard of testKey, and returns the number of groups that it deleted.
func (h *harness) release(r budget.Release) (deleted int, _ error) {
	r.Report = func(_, kept string) {
		if kept == "" {
			deleted++
		}
	}
	err := h.c.Release(h.t.Context(), ids.ShardID{Topic: metadata.GroupsTopicID, Partition: shardOf(testKey)}, &r)
	return deleted, err
}

func TestReleaseKeepsGroupsThatAreInUse(t *testing.T) {
	h := newHarness(t)
	wantDeleted := func(force bool, want int) {
		t.Helper()
		got, err := h.release(budget.Release{Owner: budget.Owner{Tenant: testKey.Tenant}, Force: force})
		if left := len(h.list(testKey.Tenant)); got != want || left != 1-want || err != nil {
			t.Fatalf("deleted %d groups and left %d, %v; want %d deleted", got, left, err, want)
		}
	}
	h.newStableGroup(testKey)
	wantDeleted(false, 0)
	wantErr(t, h.txnCommit(1, 7, verified), nil)
	wantDeleted(true, 0)
	wantErr(t, h.commitMarker(1, 1, 1), nil)
	h.wantOffset(7, true)
	wantDeleted(true, 1)
}

func TestReleaseDeletesManyGroupsOfOneAccountDurably(t *testing.T) {
	const groups = 1100 // more than one chunk of a sweep
	h := newHarness(t)
	for i, n := 0, 0; n < groups; i++ {
		if name := strconv.Itoa(i); shardOf(Key{Tenant: "t", Group: name}) == shardOf(testKey) {
			if n++; n == 1 {
				wantErr(t, h.commitAs("light", name), nil) // the group belongs to its creator
			}
			wantErr(t, h.commitAs("heavy", name), nil)
		}
	}
	r := budget.Release{Owner: budget.Owner{Tenant: "t", User: "heavy"}}
	h.log(testKey).FailAppends(errDisk)
	if _, err := h.release(r); err == nil {
		t.Error("a release succeeded without its commit")
	}
	h.log(testKey).FailAppends(nil)
	h.waitLoaded()
	deleted, err := h.release(r)
	h.restart()
	if left := len(h.list("t")); deleted != groups-1 || left != 1 || err != nil {
		t.Errorf("deleted %d groups and left %d, %v", deleted, left, err)
	}
}
