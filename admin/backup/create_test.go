package backup_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/testutil"
)

var (
	records = backup.LogID{ShardID: ids.ShardID{Topic: ids.TopicID{1}}}
	queue   = backup.LogID{ShardID: records.WithKind(ids.QueueLog)}
)

// fixture is a backup.Source whose two logs grow with every read.
type fixture struct {
	backup.Repository
	t       *testing.T
	cluster string
	version int
	end     ids.Offset
	now     time.Time
	midway  func() // runs once, after the queue log was copied
}

func newFixture(t *testing.T) *fixture {
	store, err := objectstore.Open(t.TempDir(), nil)
	f := &fixture{Repository: backup.Repository{Store: store}, t: t, cluster: "a", now: time.Unix(1e9, 0)}
	f.version = backup.FormatVersion
	f.expect(err, "")
	return f
}

func (f *fixture) Metadata(context.Context) ([]byte, error) {
	return backup.Seal(backup.Catalog{
		Version: f.version, ClusterID: f.cluster, State: []backup.LogID{queue}, Records: []backup.LogID{records},
	})
}

func (f *fixture) Read(_ context.Context, id backup.LogID, from, _ ids.Offset) ([]byte, error) {
	if run := f.midway; id == records && run != nil {
		f.midway = nil
		run()
	}
	if f.end++; from == ids.NoOffset {
		return backup.Seal(backup.Head{Committed: f.end, Bytes: 1 << 20})
	}
	tail := backup.Tail{Term: 1}
	return backup.Seal(backup.Range{End: f.end, PreviousTail: tail, Tail: tail}, fmt.Append(nil, from, f.end))
}

func (f *fixture) Cut(context.Context) ([]byte, error) { return nil, errors.ErrUnsupported }

// expect checks that err contains want, or that it is nil if want is empty.
func (f *fixture) expect(err error, want string) {
	f.t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		f.t.Errorf("got error %v, want %q", err, want)
	}
}

func (f *fixture) create(full bool, wantErr string) *backup.Manifest {
	f.t.Helper()
	f.now = f.now.Add(time.Second)
	m, err := f.Create(f.t.Context(), f, f.now, full)
	if f.expect(err, wantErr); err == nil {
		f.expect(f.Verify(f.t.Context(), m), "")
	}
	return m
}

func TestStateIsNotAheadOfRecords(t *testing.T) {
	if logs := newFixture(t).create(false, "").Logs; logs[0].ID != queue || logs[0].End > logs[1].End {
		t.Errorf("the queue state was copied after the records: %+v", logs)
	}
}

func TestPruneKeepsSharedObjectsAndRunningBackup(t *testing.T) {
	f := newFixture(t)
	first, second := f.create(false, ""), f.create(false, "")
	f.midway = func() {
		_, err := f.Prune(t.Context(), second.ID)
		f.expect(err, "")
	}
	if third := f.create(false, ""); third.Logs[1].Chunks[0] != first.Logs[1].Chunks[0] {
		t.Error("the backup is not incremental")
	}
	_, err := f.Load(t.Context(), first.ID)
	f.expect(err, "does not exist")
	f.expect(f.Verify(t.Context(), second), "")

	_, err = f.Prune(t.Context(), f.create(true, "").ID)
	f.expect(err, "")
	if left, err := f.Store.List(t.Context(), "data/"); err != nil || len(left) != 3 {
		t.Errorf("got objects %v, %v; want the metadata and one chunk per log", left, err)
	}
}

func TestDamagedBackupIsReportedAndReplaced(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	m := f.create(false, "")
	f.expect(f.Store.Delete(ctx, m.Logs[0].Chunks[0].Name), "")
	f.expect(f.Verify(ctx, m), "incomplete")
	_, err := f.Prune(ctx, m.ID)
	f.expect(err, "nothing was deleted")

	m = f.create(false, "")
	chunk := m.Logs[0].Chunks[0]
	f.expect(f.Store.Put(ctx, chunk.Name, make([]byte, chunk.Bytes)), "")
	f.expect(f.Verify(ctx, m), "corrupt")
	f.create(true, "")
}

func TestFailedBackupDeletesOnlyItsOwnObjects(t *testing.T) {
	f := newFixture(t)
	f.create(false, "")
	before, err := f.Store.List(t.Context(), "data/")
	f.expect(err, "")
	f.midway = func() { f.cluster = "b" }
	f.create(false, "different clusters")
	if after, err := f.Store.List(t.Context(), "data/"); err != nil || !maps.Equal(after, before) {
		t.Errorf("got objects %v, %v; want %v", after, err, before)
	}
}

func TestCreateRejectsConflicts(t *testing.T) {
	f := newFixture(t)
	f.midway = func() { f.create(false, "") }
	f.create(false, "in the meantime")
	f.cluster = "b"
	f.create(false, "is of cluster a")
	f.create(true, "")
	f.now = f.now.Add(-time.Hour)
	f.create(false, "clock")
}

func TestServerAndBackupsOfAnotherBuildAreRejected(t *testing.T) {
	f := newFixture(t)
	old := f.create(false, "")
	old.Version--
	b, err := backup.Seal(old)
	f.expect(errors.Join(err, f.Store.Put(t.Context(), "backups/"+old.ID, b)), "")
	f.create(false, "use a new location")
	_, err = f.Prune(t.Context(), f.create(true, "").ID)
	f.expect(err, "nothing was deleted")
	f.version--
	f.create(true, "use the felixctl of that build")
}

// slowStore takes a second for each object, and fails once it has stored limit of them.
type slowStore struct {
	objectstore.Store
	limit int
}

func (s *slowStore) Put(ctx context.Context, name string, data []byte) error {
	time.Sleep(time.Second)
	if s.limit--; s.limit < 0 {
		return errors.New("the location is full")
	}
	return s.Store.Put(ctx, name, data)
}

// slowSource has one log, and takes a second for each of its chunks.
type slowSource struct {
	*fixture
	chunks ids.Offset
}

func (s slowSource) Read(ctx context.Context, id backup.LogID, from, _ ids.Offset) ([]byte, error) {
	switch {
	case id != records:
		return backup.Seal(backup.Head{})
	case from == ids.NoOffset:
		return backup.Seal(backup.Head{Committed: s.chunks})
	}
	if err := await.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	tail := backup.Tail{Term: 1}
	return backup.Seal(backup.Range{End: from + 1, PreviousTail: tail, Tail: tail}, fmt.Append(nil, from))
}

func TestNextChunkIsReadWhileOneIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, start := newFixture(t), time.Now()
		f.Store = &slowStore{Store: f.Store, limit: 15}
		m, err := f.Create(t.Context(), slowSource{f, 10}, f.now, true)
		if err != nil {
			t.Fatal(err)
		}
		testutil.ExpectElapsed(t, start, 13*time.Second) // the last chunk, the metadata and the manifest follow the reads
		if chunks := m.Logs[0].Chunks; len(chunks) != 10 || chunks[9].End != 10 {
			t.Errorf("got the chunks %v", chunks)
		}
		_, err = f.Create(t.Context(), slowSource{f, 10}, f.now.Add(time.Hour), true)
		f.expect(err, "the location is full")
	})
}
