package backup_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/testutil"
)

func TestLoadSelectsTheNewestBackupByDefault(t *testing.T) {
	s := newScriptedSource(t, nil)
	_, err := s.Load(t.Context(), "")
	s.expect(err, "no complete backup")
	first, second := s.takeBackup(), s.takeBackup()
	for id, want := range map[string]string{"": second.ID, first.ID: first.ID} {
		if m, err := s.Load(t.Context(), id); err != nil || m.ID != want || first.ID == second.ID {
			t.Errorf("ID %q selected %+v, %v; want backup %s", id, m, err, want)
		}
	}
	_, err = s.Load(t.Context(), "../backups/"+first.ID)
	s.expect(err, "invalid backup ID")
}

func TestMissingOrTruncatedObjectMakesABackupIncomplete(t *testing.T) {
	// The first chunk is empty, because compaction has removed its records.
	s := newScriptedSource(t, map[string]*scriptedLog{"a": {records: "a--def", start: 1, local: 3}})
	m, ctx := s.takeBackup(), t.Context()
	l := m.Logs[0]
	objects := []backup.Object{m.Metadata, l.Producers, l.Local.Producers, l.Chunks[0].Object, l.Chunks[1].Object}
	for _, o := range objects {
		content := []byte(s.object(o))
		testutil.Must(t, s.Store.Delete(ctx, o.Name))
		s.expect(s.CheckComplete(ctx, m), o.Name+" is missing")
		if len(content) > 0 {
			testutil.Must(t, s.Store.Put(ctx, o.Name, content[1:]))
			s.expect(s.CheckComplete(ctx, m), "wrong size")
		}
		testutil.Must(t, s.Store.Put(ctx, o.Name, content))
		s.expect(s.CheckComplete(ctx, m), "")
	}
}

func TestPruneDeletesOnlyUnusedObjectsOfOlderBackups(t *testing.T) {
	s, ctx := newScriptedSource(t, map[string]*scriptedLog{"a": {records: "abcd", start: 1, local: 3}}), t.Context()
	old, m := s.takeBackup(), s.takeBackup()
	sum := strings.Repeat("0", 64)
	foreign := []string{"data/2000/report", "data/-notes"}
	abandoned, running := "data/20000101T000000.000Z/"+sum, "data/21000101T000000.000Z/"+sum
	for _, name := range append(foreign, abandoned, running) {
		testutil.Must(t, s.Store.Put(ctx, name, []byte("x")))
	}
	before := s.stored("data/")
	_, err := s.Prune(ctx, "20000101T000000.000Z")
	if s.expect(err, "does not exist"); !slices.Equal(s.stored("data/"), before) {
		t.Error("a rejected prune deleted objects")
	}

	_, err = s.Prune(ctx, m.ID)
	s.expect(errors.Join(err, s.Verify(ctx, m)), "")
	left := s.stored("data/")
	for _, name := range append(foreign, running) {
		if !slices.Contains(left, name) {
			t.Errorf("%s was deleted, although it is not of an older backup", name)
		}
	}
	for _, name := range []string{abandoned, old.Metadata.Name} {
		if slices.Contains(left, name) {
			t.Errorf("%s was kept, although no backup uses it", name)
		}
	}
}

func TestEachLimitsConcurrencyAndStopsAtTheFirstError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		errFailed, release, result := errors.New("failed"), make(chan struct{}), make(chan error)
		go func() {
			result <- new(backup.Repository).Each(t.Context(), 100, "objects", func(context.Context, int) error {
				started.Add(1)
				<-release
				return errFailed
			})
		}()
		synctest.Wait()
		if n := started.Load(); n != backup.Workers {
			t.Errorf("%d objects are in memory at once, want %d", n, backup.Workers)
		}
		close(release)
		if err := <-result; !errors.Is(err, errFailed) || started.Load() != backup.Workers {
			t.Errorf("got %v after %d calls, want the error and no further calls", err, started.Load())
		}
	})
}
