package log

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestResetKeepsProducersAcrossTruncationAndRestart(t *testing.T) {
	leader := newEnv(t, vfstest.NewMem()).open()
	retried := []batchSpec{
		{records: 3, epoch: 7, producer: &recordbatch.Producer{ID: 5}},
		{records: 3, epoch: 7, producer: &recordbatch.Producer{ID: nativeID}},
	}
	for _, b := range retried {
		mustAppend(t, leader, b)
	}
	if err := leader.AdvanceStart(6); err != nil {
		t.Fatal(err)
	}
	st, err := leader.StartState()
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	if err := errors.Join(err, l.Reset(st)); err != nil {
		t.Fatal(err)
	}
	for range keptSnapshots + 1 {
		mustAppend(t, l, batchSpec{epoch: 8})
		rollAndSeal(t, l)
	}
	if l.Reset(StartState{Base: 1, Producers: st.Producers}) == nil {
		t.Fatal("Reset accepted a snapshot of another offset")
	}
	if err := l.TruncateTo(6); err != nil {
		t.Fatal(err)
	}
	_, l = e.restart(l, false)
	if b := l.Bounds(); b.Start != 6 || b.End != 6 || b.Epoch != 7 {
		t.Errorf("got %+v, want an empty log at 6 with epoch 7", b)
	}
	for i, b := range retried {
		if r := mustAppend(t, l, b); !r.Duplicate || int(r.Base) != 3*i {
			t.Errorf("retry of batch %d: %+v", i, r)
		}
	}
}
