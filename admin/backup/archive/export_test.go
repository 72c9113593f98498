package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var testLog = backup.LogID{ShardID: ids.ShardID{Topic: ids.TopicID{1}}}

type write struct{ key, value string } // an empty value is a tombstone

// simulation is a backup.Source whose log is written, compacted and trimmed between reads.
type simulation struct {
	t       *testing.T
	rand    *rand.Rand
	now     time.Time
	log     *log.Log
	syncer  *log.Syncer
	epoch   ids.LeaderEpoch
	term    uint64
	cut     ids.Offset // the latest
	history []write    // by offset
	bursts  int        // how many more times the log changes during the current backup
}

const recordsPerBatch = 2

func (s *simulation) openLog() (*log.Log, *log.Syncer) {
	disk, syncer := vfstest.NewMem(), log.NewSyncer(log.SyncNone, time.Hour, 1)
	j, err := journal.Open(disk, "/journal", journal.Options{})
	must(s.t, err)
	l, err := log.Open(log.Options{
		Shared: &log.Shared{
			FS: disk, Pool: buf.NewPool(1 << 20), Journal: j, Syncer: syncer, MaxCompactionKeys: 100,
			Now: func() time.Time { return s.now },
		},
		Dir: "/shards/topic/0", Shard: testLog.ShardID,
		Config: log.Config{SegmentBytes: 512, Compact: true, RetentionAge: -1},
	})
	must(s.t, err)
	s.t.Cleanup(func() {
		syncer.RunQueued()
		must(s.t, l.Close(false))
		syncer.Close()
		must(s.t, j.Close())
	})
	return l, syncer
}

// committed excludes the last batch.
func (s *simulation) committed() ids.Offset { return ids.Offset(len(s.history) - recordsPerBatch) }

func (s *simulation) append(batches int) {
	for range batches {
		producer := &recordbatch.Producer{ID: 7, BaseSequence: int32(len(s.history))}
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Producer: producer})
		for range recordsPerBatch {
			var value []byte
			if s.rand.IntN(4) > 0 {
				value = fmt.Append(nil, s.rand.Uint32())
			}
			w := write{fmt.Sprint(s.rand.IntN(30)), string(value)}
			b.Append(s.now.UnixMilli(), []byte(w.key), value)
			s.history = append(s.history, w)
		}
		batch, err := b.Build()
		must(s.t, err)
		h, err := recordbatch.ParseHeader(batch)
		must(s.t, err)
		_, err = s.log.Append(log.AppendInput{Batch: batch, Header: h, Epoch: s.epoch})
		must(s.t, err)
	}
}

func (s *simulation) churn() {
	for range 1 + s.rand.IntN(3) {
		s.now, s.epoch = s.now.Add(time.Second), s.epoch+ids.LeaderEpoch(s.rand.IntN(8)/7)
		s.term += s.rand.Uint64N(8) / 7
		s.append(1 + s.rand.IntN(8))
		s.log.SetFloor(s.committed())
		must(s.t, s.log.Sync())
		s.syncer.RunQueued()
		if s.rand.IntN(8) == 0 {
			must(s.t, s.log.AdvanceStart(max(0, s.committed()-ids.Offset(s.rand.IntN(60)))))
		}
		_, err := s.log.Maintain(s.t.Context())
		must(s.t, err)
	}
}

func (s *simulation) Metadata(context.Context) ([]byte, error) {
	return backup.Seal(backup.Catalog{Version: backup.FormatVersion, Transactions: []backup.LogID{testLog}})
}

func (s *simulation) Read(_ context.Context, _ backup.LogID, from, limit ids.Offset) ([]byte, error) {
	if s.bursts > 0 && s.rand.IntN(4) == 0 {
		s.bursts--
		s.churn()
	}
	return Export(s.log, s.term, s.committed, from, limit, 200)
}

func (s *simulation) Probe(ctx context.Context, probes []backup.Probe) ([]byte, error) {
	return backup.RunProbes(ctx, s, probes)
}

func (s *simulation) Cut(context.Context) ([]byte, error) {
	if s.bursts > 0 {
		s.append(2)
	}
	s.cut = s.committed()
	return backup.Seal(backup.Cut{Ends: map[backup.LogID]ids.Offset{testLog: s.cut}})
}

func latestValues(writes []write) map[string]string {
	values := map[string]string{}
	for _, w := range writes {
		values[w.key] = w.value
	}
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	return values
}

// batchesOf returns all that a follower would get from l.
func batchesOf(t *testing.T, l *log.Log) (all []byte) {
	for next := l.Bounds().Start; next < l.Bounds().End; {
		transfer, err := l.ReadTransfer(next, 1<<20)
		must(t, err)
		must(t, transfer.EachBatch(func(_ recordbatch.Header, batch []byte) error {
			all = append(all, batch...)
			return nil
		}))
		next = transfer.End
		transfer.Release()
	}
	return all
}

// expectInterruptedImportsAddUp imports a copy with three reads at a time. After each interruption, the log loses its
// last batch if it can, as in a crash.
func (s *simulation) expectInterruptedImportsAddUp(repo *backup.Repository, from *backup.Log, want *log.Log) {
	store, errInterrupted := repo.Store.(*storetest.Memory).View(), errors.New("interrupted")
	reads := 0
	store.SetHook(func(_ context.Context, _ storetest.Op, _ string, do func() error) error {
		if reads++; reads%4 == 0 {
			return errInterrupted
		}
		return do()
	})
	l, _ := s.openLog()
	for {
		err := Import(s.t.Context(), &backup.Repository{Store: store}, from, l)
		if !errors.Is(err, errInterrupted) {
			must(s.t, err)
			break
		}
		if reads > 4*len(from.Chunks) {
			s.t.Fatal("the import starts over each time")
		}
		_ = l.TruncateTo(l.Bounds().End - recordsPerBatch)
	}
	if l.Bounds().Start != want.Bounds().Start || !slices.Equal(batchesOf(s.t, l), batchesOf(s.t, want)) {
		s.t.Fatalf("an interrupted import has %+v, and an uninterrupted one %+v", l.Bounds(), want.Bounds())
	}
}

// backUpAndRestore checks that the restored log has the state that the source had at one moment of the backup.
func (s *simulation) backUpAndRestore(repo *backup.Repository) *log.Log {
	t, acknowledged := s.t, s.committed()
	s.now = s.now.Add(time.Second)
	m, err := repo.Create(t.Context(), s, s.now, false)
	must(t, err)
	_, err = repo.Prune(t.Context(), m.ID)
	must(t, err)
	restored, _ := s.openLog()
	must(t, Import(t.Context(), repo, &m.Logs[0], restored))
	s.expectInterruptedImportsAddUp(repo, &m.Logs[0], restored)
	b := restored.Bounds()
	if b.End < acknowledged || b.End != s.cut || b.Start > s.log.Bounds().Start {
		t.Fatalf("restored %+v; the high watermark was %d at the start and %d at the cut", b, acknowledged, s.cut)
	}
	var writes []write
	for next := b.Start; next < b.End; {
		transfer, err := restored.ReadTransfer(next, 1<<20)
		must(t, err)
		must(t, transfer.EachBatch(func(h recordbatch.Header, batch []byte) error {
			it := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
			for it.Next() {
				if w := (write{string(it.Record.Key), string(it.Record.Value)}); w != s.history[it.Record.Offset] {
					t.Fatalf("offset %d holds %v, want %v", it.Record.Offset, w, s.history[it.Record.Offset])
				} else if it.Record.Offset >= int64(b.Start) {
					writes = append(writes, w)
				}
			}
			return it.Err()
		}))
		next = transfer.End
		transfer.Release()
	}
	if got, want := latestValues(writes), latestValues(s.history[b.Start:b.End]); !maps.Equal(got, want) {
		t.Fatalf("restored offsets %d to %d:\n got %v\nwant %v", b.Start, b.End, got, want)
	}
	return restored
}

func newSimulation(t *testing.T, seed uint64) (*simulation, *backup.Repository) {
	s := &simulation{t: t, rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0), term: 1}
	s.log, s.syncer = s.openLog()
	s.append(10)
	return s, &backup.Repository{Store: storetest.NewMemory()}
}

func TestSimBackupDuringCompaction(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, seed := range testutil.SimSeeds(t, 12, 6) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s, repo := newSimulation(t, seed)
			for range 20 {
				s.churn()
				s.bursts = s.rand.IntN(4)
				s.backUpAndRestore(repo)
			}
		})
	}
}

// rollBack replaces the history after its first five batches. The leader epoch stays the same.
func (s *simulation) rollBack(batches int) {
	s.syncer.RunQueued()
	must(s.t, s.log.TruncateTo(5*recordsPerBatch))
	s.history, s.term = s.history[:5*recordsPerBatch], s.term+1
	s.append(batches)
}

func TestBackupStartsOverAfterHistoryWasRewritten(t *testing.T) {
	for name, rewrite := range map[string]func(*simulation){
		"shorter":      func(s *simulation) { s.rollBack(2) },
		"equally long": func(s *simulation) { s.rollBack(5) },
		"longer":       func(s *simulation) { s.rollBack(8) },
		"new epoch":    func(s *simulation) { s.epoch++; s.rollBack(8) },
		"compacted": func(s *simulation) {
			s.rollBack(100)
			s.log.SetFloor(s.committed())
			must(t, s.log.Sync())
			s.syncer.RunQueued()
			_, err := s.log.Maintain(t.Context())
			must(t, err)
		},
		"same last batch": func(s *simulation) {
			chunks, _, err := s.log.Read(s.committed()-1, s.committed(), 1, true, nil)
			must(t, err)
			defer chunks[0].Ref.Release()
			batch, writes := slices.Clone(chunks[0].Data), slices.Clone(s.history[s.committed()-recordsPerBatch:s.committed()])
			s.rollBack(3)
			h, err := recordbatch.ParseHeader(batch)
			must(t, err)
			_, err = s.log.Append(log.AppendInput{Batch: batch, Header: h})
			must(t, err)
			s.history = append(s.history, writes...)
			s.append(2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, repo := newSimulation(t, 1)
			s.backUpAndRestore(repo)
			rewrite(s)
			s.backUpAndRestore(repo)
		})
	}
}

func TestBackupStaysIncrementalInANewTerm(t *testing.T) {
	s, repo := newSimulation(t, 1)
	first, err := repo.Create(t.Context(), s, s.now, false)
	must(t, err)
	s.term, s.epoch = s.term+1, s.epoch+1
	s.append(3)
	second, err := repo.Create(t.Context(), s, s.now.Add(time.Second), false)
	must(t, err)
	if first.Logs[0].Chunks[0] != second.Logs[0].Chunks[0] {
		t.Error("the log was copied again")
	}
}

func TestRestoreKeepsProducersOfDeletedRecords(t *testing.T) {
	s, repo := newSimulation(t, 1)
	s.syncer.RunQueued()
	must(t, s.log.AdvanceStart(s.committed()))
	for p := range s.backUpAndRestore(repo).Producers {
		if p.ID == 7 && p.LastSequence == int32(s.committed())-1 {
			return
		}
	}
	t.Error("the producer's sequence number was not restored")
}
