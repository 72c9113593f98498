package journal

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestPositionsAreOrderedByFileAndThenByLength(t *testing.T) {
	ordered := []Position{{}, {File: 1, Bytes: 40}, {File: 1, Bytes: 900}, {File: 2, Bytes: 40}}
	for i, p := range ordered {
		for k, q := range ordered {
			if got := p.Before(q); got != (i < k) {
				t.Errorf("%+v before %+v is %v", p, q, got)
			}
		}
	}
}

func TestSyncedPositionSurvivesAPowerLoss(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	empty := j.Synced()
	testutil.Must(t, errors.Join(j.SetCommit(shard(1), 5), j.SetMarker(shard(1), Marker{End: 5}, false)))
	synced := j.Synced()
	if !empty.Before(synced) {
		t.Errorf("a durable update moved the position from %+v to %+v", empty, synced)
	}
	for _, crashed := range powerLosses(disk) {
		if view, err := Load(crashed, dir); err != nil || view.End.Before(synced) {
			t.Fatalf("got %+v, %v; want an end of at least %+v", view, err, synced)
		}
	}
}

func TestSyncedWaitsForTheWriteInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(newDisk(t))
		j := open(t, disk, Options{})
		before, release := j.Synced(), blockWriter(t, j, disk)
		var after Position
		go func() { after = j.Synced() }()
		release()
		if !before.Before(after) {
			t.Errorf("the position is %+v, and was %+v before the write", after, before)
		}
	})
}

func TestFailedJournalHasNoSyncedPosition(t *testing.T) {
	disk := vfstest.NewFault(newDisk(t))
	j := open(t, disk, Options{})
	disk.Add(failFirst(vfstest.OpDatasync, syscall.EIO))
	if err := j.SetCommit(shard(1), 5); !errors.Is(err, ErrFailed) {
		t.Fatalf("got %v, want ErrFailed", err)
	}
	if got := j.Synced(); got != (Position{}) {
		t.Errorf("got %+v, want the zero position", got)
	}
}
