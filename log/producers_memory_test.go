package log

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestFullProducerMemoryRejectsNewProducersUntilOthersAreIdle(t *testing.T) {
	const capacity = 2 * guaranteedProducers
	memory := budget.New(capacity * producerMemoryBytes)
	table := newProducerTable(DefaultMaxProducers, DefaultProducerBatches)
	table.setMemory(memory, budget.Owner{})
	for id := range int64(capacity) {
		table.append(producerHeader(id, 0, 0, 1), 0, 0)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds(), DefaultProducerExpiry)
	if err := table.admit(&AppendInput{Header: *producerHeader(capacity, 0, 0, 1)}); !errors.Is(err, ErrProducerMemoryFull) {
		t.Errorf("new producer: %v", err)
	}
	if dup, err := table.check(producerHeader(0, 0, 0, 1), false); dup == nil || err != nil {
		t.Errorf("retry of a known producer: %v, %v", dup, err)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds()+1, DefaultProducerExpiry)
	if err := table.admit(&AppendInput{Header: *producerHeader(capacity, 0, 0, 1)}); err != nil || table.len() != 1 {
		t.Errorf("after expiry: %v, %d producers, want only the one that retried", err, table.len())
	}
	table.expireIdle(2*DefaultProducerExpiry.Milliseconds(), DefaultProducerExpiry)
	if memory.Used() != 0 {
		t.Errorf("%d bytes charged after all producers expired", memory.Used())
	}
}

func TestLowMemoryKeepsProducersThatMayRetry(t *testing.T) {
	idle := lowMemoryProducerExpiry.Milliseconds() + 1
	table := newProducerTable(DefaultMaxProducers, DefaultProducerBatches)
	table.setMemory(budget.New(producerMemoryBytes), budget.Owner{})
	table.append(producerHeader(1, 0, 0, 1), 0, 0)
	table.loadedAt = idle // the node was down since the append
	for _, now := range []int64{idle, 2 * idle, 3 * idle} {
		table.expireIdle(now, DefaultProducerExpiry)
		if dup, err := table.check(producerHeader(1, 0, 0, 1), false); dup == nil {
			t.Fatalf("the retry at %d ms is not recognized: %v", now, err)
		}
	}
	table.expireIdle(4*idle, DefaultProducerExpiry)
	if n := table.expireIdle(5*idle, DefaultProducerExpiry); n != 1 {
		t.Errorf("%d producers expired after the retries stopped, want 1", n)
	}
}

func TestOnlyTheUserWithManyProducersIsRejected(t *testing.T) {
	memory := budget.New(400 * producerMemoryBytes)
	table := newProducerTable(DefaultMaxProducers, DefaultProducerBatches)
	table.setMemory(memory, budget.Owner{Tenant: "t", User: "stream s"})
	add := func(user string) error {
		in := &AppendInput{Header: *producerHeader(int64(table.len()), 0, 0, 1), User: user}
		err := table.admit(in)
		if err == nil {
			table.append(&in.Header, 0, 0)
			table.chargeUser(in)
		}
		return err
	}
	if err := add("light"); err != nil {
		t.Fatal(err)
	}
	for add("heavy") == nil && table.len() < 400 {
		continue
	}
	if err := add("light"); err != nil || table.len() > 102 {
		t.Errorf("%d producers, and another user gets %v", table.len(), err)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds()+1, DefaultProducerExpiry)
	if table.len() != 2 {
		t.Errorf("%d producers after early expiry, want the two of the light user", table.len())
	}
	if table.setMemory(nil, budget.Owner{}); memory.Used() != 0 {
		t.Errorf("%d bytes charged after closing", memory.Used())
	}
}

func TestReleaseRemovesOnlyTheAccountsProducersThatAreSafeOrForced(t *testing.T) {
	const idle, active, open, otherUser, anonymous = 0, 1, 2, 3, 4
	now := lowMemoryProducerExpiry.Milliseconds() + 1
	table := newProducerTable(DefaultMaxProducers, DefaultProducerBatches)
	table.setMemory(budget.New(1<<20), budget.Owner{Tenant: "t", User: "stream s"})
	for id, user := range []string{"ann", "ann", "ann", "bob", ""} {
		in := &AppendInput{Header: *producerHeader(int64(id), 0, 0, 1), User: user}
		table.append(&in.Header, 0, 0)
		table.chargeUser(in)
	}
	table.byID[active].lastWrite, table.byID[open].txnStart = now, 0
	ann := budget.Owner{Tenant: "t", User: "ann"}
	for _, step := range []struct {
		release budget.Release
		want    []int64
	}{
		{budget.Release{Owner: ann, Force: true, DryRun: true}, []int64{idle, active, open, otherUser, anonymous}},
		{budget.Release{Owner: ann}, []int64{active, open, otherUser, anonymous}},
		{budget.Release{Owner: ann, Force: true}, []int64{open, otherUser, anonymous}},
		{budget.Release{Owner: budget.Owner{Tenant: "t", User: budget.SharedObjects}}, []int64{open, otherUser}},
	} {
		step.release.Report = func(string, string) {}
		table.release(&step.release, now)
		if got := slices.Sorted(maps.Keys(table.byID)); !slices.Equal(got, step.want) {
			t.Errorf("%+v leaves the producers %v, want %v", step.release, got, step.want)
		}
	}
}

func TestReleasedProducersStayRemovedAfterARestart(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 4}})
	if err := l.ReleaseProducers(&budget.Release{Force: true, Report: func(string, string) {}}); err != nil {
		t.Fatal(err)
	}
	e.syncAndMaintain(l)
	_, l = e.restart(l, false)
	if states := slices.Collect(l.Producers); len(states) != 0 {
		t.Errorf("recovered %+v", states)
	}
}
