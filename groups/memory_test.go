package groups

import (
	"slices"
	"strconv"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica/projection"
)

func TestFullOffsetMemoryRejectsOnlyGrowth(t *testing.T) {
	share := groupCost(testKey) + 2*offsetOverhead
	memory := budget.New(share * 8 / 7)
	h := newHarness(t, func(o *Options) { o.OffsetMemory = memory })
	h.mustCommit(testKey, 1, 1)
	wantErr(t, receive(t, h.commit(testKey, "", -1, 2, 2, 2)).err, ErrOffsetMemoryFull)
	h.mustCommit(testKey, 3, 3)
	h.restart()
	if got := h.offsetOf(testKey, 1); got != 3 || memory.Used() != share {
		t.Errorf("after a restart: offset %d, %d bytes charged", got, memory.Used())
	}
	deleted := make(chan error, 1)
	h.c.Delete(testKey, func(err error) { deleted <- err })
	wantErr(t, receive(t, deleted), nil)
	if memory.Used() != 0 {
		t.Errorf("%d bytes charged after deleting the group", memory.Used())
	}
}

func (h *harness) commitAs(user, group string) error {
	result := make(chan error, 1)
	h.c.Commit(&CommitRequest{
		Key: Key{Tenant: "t", Group: group}, User: user, Generation: -1, RetentionMs: -1,
		Offsets: []OffsetCommit{{Topic: topicA}},
	}, func(err error, _ []error) { result <- err })
	return receive(h.t, result)
}

func TestOneUserCannotUseUpGroupsEvenAcrossRestarts(t *testing.T) {
	for name, limit := range map[string]func(*Options){
		"memory": func(o *Options) { o.OffsetMemory = budget.New(80 * groupOverhead) },
		"count":  func(o *Options) { o.MaxGroups = 80 },
	} {
		t.Run(name, func(t *testing.T) {
			h, created := newHarness(t, limit), 0
			for created < 80 && h.commitAs("heavy", strconv.Itoa(created)) == nil {
				created++
			}
			if created < 55 || created > 62 {
				t.Fatalf("one user created %d groups, want about 77%% of 80", created)
			}
			h.restart()
			if h.commitAs("heavy", "another") == nil {
				t.Error("a restart gave the user a new share")
			}
			wantErr(t, h.commitAs("heavy", "0"), nil)
			wantErr(t, h.commitAs("light", "own"), nil)
			wantErr(t, h.deleteGroup(Key{Tenant: "t", Group: "0"}), nil)
			h.restart()
			if got := len(h.list("t")); got != created {
				t.Errorf("%d groups after adding one and deleting one, want %d", got, created)
			}
		})
	}
}

func TestSharedGroupIsChargedToItsCreator(t *testing.T) {
	memory := budget.New(1 << 20)
	h := newHarness(t, func(o *Options) { o.OffsetMemory = memory })
	wantErr(t, h.commitAs("first", "g"), nil)
	wantErr(t, h.commitAs("second", "g"), nil)
	h.restart()
	if used := memory.For(budget.Owner{Tenant: "t", User: "first"}).Used(); used == 0 || used != memory.Used() {
		t.Errorf("%d of %d bytes are charged to the creator", used, memory.Used())
	}
}

func TestOneTransactionCannotCreateMoreGroupsThanItsUserMay(t *testing.T) {
	h, admitted := newHarness(t, func(o *Options) { o.MaxGroups = 80 }), 0
	for ; admitted < 80; admitted++ {
		_, err := h.c.CommitInTransaction(&TxnCommitRequest{
			CommitRequest: CommitRequest{
				Key: Key{Tenant: "t", Group: strconv.Itoa(admitted)}, User: "heavy", Generation: -1,
				Offsets: []OffsetCommit{{Topic: topicA}},
			},
			ProducerID: 1, Verify: func() (int32, error) { return 0, nil },
		})
		if err != nil {
			wantErr(t, err, ErrTooManyGroups)
			break
		}
	}
	if admitted != 62 {
		t.Errorf("a transaction may create %d groups, want 77%% of 80", admitted)
	}
	wantErr(t, h.commitAs("light", "own"), nil)
}

func TestTenantWithoutUsersCannotUseUpGroups(t *testing.T) {
	h, created := newHarness(t, func(o *Options) { o.MaxGroups = 8 }), 0
	for created < 8 && h.commitAs("", strconv.Itoa(created)) == nil {
		created++
	}
	if created != 7 {
		t.Errorf("one tenant created %d of 8 groups", created)
	}
}

func TestOneUsersPendingCommitsLeaveCapacityForOthers(t *testing.T) {
	testutil.SlowWithRace(t)
	h := newHarness(t, func(o *Options) { o.OffsetMemory = budget.New(32 << 20) })
	commit := func(user string, repeats int) <-chan error {
		result := make(chan error, 1)
		h.c.Commit(&CommitRequest{
			Key: testKey, User: user, Generation: -1, RetentionMs: -1,
			Offsets: slices.Repeat([]OffsetCommit{{Topic: topicA}}, repeats),
		}, func(err error, _ []error) { result <- err })
		return result
	}
	wantErr(t, receive(t, commit("heavy", 100_000)), ErrTooLarge)
	h.log(testKey).Pause()
	var last <-chan error
	for range 40 {
		last = commit("heavy", 10_000)
	}
	wantErr(t, receive(t, last), ErrNotAvailable)
	light := commit("light", 1)
	wantNoResult(t, light)
	h.log(testKey).Resume()
	wantErr(t, receive(t, light), nil)
}

func TestTransactionsInAnExistingGroupDoNotCountAsGroups(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 1)
	for producer := range int64(3) {
		wantErr(t, h.txnCommit(producer, 2, verified), nil)
	}
	if n := h.c.groups.Used(); n != 1 {
		t.Errorf("%d groups are counted, want 1", n)
	}
}

func TestTransactionCountsAGroupThatWasDeletedMeanwhile(t *testing.T) {
	h := newHarness(t)
	other := testKey
	for i := 0; other == testKey || h.c.ShardOf(other) != h.c.ShardOf(testKey); i++ {
		other.Group = strconv.Itoa(i)
	}
	_, err := h.c.CommitInTransaction(&TxnCommitRequest{ // keeps the transaction open
		CommitRequest: CommitRequest{Key: other, Generation: -1, Offsets: []OffsetCommit{{Topic: topicA}}},
		ProducerID:    1, Verify: func() (int32, error) { return 1, nil },
	})
	wantErr(t, err, nil)
	h.mustCommit(testKey, 1)
	wantErr(t, h.txnCommit(1, 2, verified), nil)
	wantErr(t, h.deleteGroup(testKey), nil)
	wantErr(t, h.txnCommit(1, 3, verified), nil)
	if n := h.c.groups.Used(); n != 2 {
		t.Errorf("%d groups are counted, want the 2 that the commit will create", n)
	}
}

func TestManyUsersOfOneTenantCannotFillTheCommitQueue(t *testing.T) {
	testutil.SlowWithRace(t)
	h := newHarness(t, func(o *Options) { o.OffsetMemory = budget.New(32 << 20) })
	h.log(testKey).Pause()
	defer h.log(testKey).Resume()
	results := make(chan error, 100)
	for user := range cap(results) {
		h.c.Commit(&CommitRequest{
			Key: testKey, User: strconv.Itoa(user), Generation: -1, RetentionMs: -1,
			Offsets: slices.Repeat([]OffsetCommit{{Topic: topicA}}, 10_000),
		}, func(err error, _ []error) { results <- err })
	}
	wantErr(t, receive(t, results), ErrNotAvailable)
	if used, limit := h.c.opts.OffsetMemory.Used(), projection.PendingLimit(h.c.opts.OffsetMemory); used > limit*2/3 {
		t.Errorf("one tenant holds %d of the queue's %d bytes", used, limit)
	}
}
