package log

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/redo"
)

// redoNode is a node whose rounds run, with its logs and the batches that each of them has acknowledged.
type redoNode struct {
	*env
	mem     *vfstest.Mem
	disk    *vfstest.Fault
	setups  []envOption
	logs    []*Log
	batches [][][]byte
	written int // makes each value unique
}

// newRedoNode returns a node with n logs. Each has one directly synced batch, and can use rounds from then on.
func newRedoNode(t testing.TB, n int, setups ...envOption) *redoNode {
	t.Helper()
	r := &redoNode{env: &env{t: t}, setups: setups, batches: make([][][]byte, n)}
	r.start(vfstest.NewMem())
	r.openAll()
	for i := range n {
		r.commit(i)
	}
	r.currentWriter()
	return r
}

// start runs a new process on mem, up to the replay.
func (r *redoNode) start(mem *vfstest.Mem, rules ...vfstest.Rule) {
	r.t.Helper()
	r.mem, r.disk, r.logs = mem, vfstest.NewFault(mem, rules...), make([]*Log, len(r.batches))
	r.env = newEnv(r.t, r.disk, append([]envOption{withRounds(0)}, r.setups...)...)
	testutil.Must(r.t, r.shared.Init())
}

// currentWriter lets the background work create the files if they are missing.
func (r *redoNode) currentWriter() *redo.Writer {
	r.redo.currentWriter()
	r.runRedo(false)
	return r.redo.currentWriter()
}

func testShardAt(i int) ids.ShardID { return ids.ShardID{Topic: testShard.Topic, Partition: int32(i)} }

func (r *redoNode) options(i int) Options {
	return Options{Shared: r.shared, Dir: ShardDir(testShards, testShardAt(i)), Shard: testShardAt(i), Config: r.config}
}

func (r *redoNode) segmentName(i int) string { return offsetName(r.options(i).Dir, 0, segmentSuffix) }

func (r *redoNode) openAll() {
	r.t.Helper()
	for i := range r.logs {
		var err error
		r.logs[i], err = Open(r.options(i))
		testutil.Must(r.t, err)
	}
}

// add appends a batch to log i, and expects it to survive.
func (r *redoNode) add(i int, spec batchSpec) {
	r.t.Helper()
	if r.written++; spec.size == 0 {
		spec.value = fmt.Sprintf("value %04d", r.written)
	}
	in := spec.input(r.t)
	_, err := r.logs[i].Append(in)
	testutil.Must(r.t, err)
	r.batches[i] = append(r.batches[i], bytes.Clone(in.Batch))
}

// commit appends a batch to log i and makes it durable.
func (r *redoNode) commit(i int) {
	r.t.Helper()
	r.add(i, batchSpec{})
	testutil.Must(r.t, r.logs[i].Sync())
}

// commitInRounds commits n batches to log i, and fails the test if that syncs its segment.
func (r *redoNode) commitInRounds(i, n int) {
	r.t.Helper()
	if got := r.syncs(func() {
		for range n {
			r.commit(i)
		}
	}); got.segments > 0 || got.rounds < n {
		r.t.Fatalf("%d commits took %+v", n, got)
	}
}

// truncate keeps the first n batches of log i.
func (r *redoNode) truncate(i, n int) {
	r.t.Helper()
	testutil.Must(r.t, r.logs[i].TruncateTo(ids.Offset(n)))
	r.batches[i] = r.batches[i][:n]
}

// syncCounts are the syncs of each kind of file.
type syncCounts struct{ segments, rounds, volumes int }

// syncs counts the syncs during do. The growth of a file of the redo log counts as a round.
func (r *redoNode) syncs(do func()) (n syncCounts) {
	ops := make(chan vfstest.Op, 100_000)
	r.mem.SetHook(func(op vfstest.Op) { ops <- op })
	do()
	r.mem.SetHook(nil)
	for len(ops) > 0 {
		switch op := <-ops; {
		case op.Kind == vfstest.OpSyncfs:
			n.volumes++
		case op.Kind != vfstest.OpDatasync:
		case strings.HasSuffix(op.Path, segmentSuffix):
			n.segments++
		case redo.IsOwnName(path.Base(op.Path)):
			n.rounds++
		}
	}
	return n
}

// expectBatches fails the test unless the open logs have exactly the expected batches.
func (r *redoNode) expectBatches() {
	r.t.Helper()
	for i, l := range r.logs {
		wantBatches(r.t, mustReadAll(r.t, l, l.Bounds().Start), r.batches[i])
	}
}

// crashImages returns disks as power failures might leave them now.
func (r *redoNode) crashImages() (images []*vfstest.Mem) {
	for seed := range uint64(24) {
		images = append(images, r.mem.CrashImage(rand.New(rand.NewPCG(seed, 7))))
	}
	return images
}

// restarted returns a copy of the node that has started on mem and opened its logs.
func (r *redoNode) restarted(mem *vfstest.Mem) *redoNode {
	r.t.Helper()
	next := *r
	next.batches = nil
	for _, b := range r.batches {
		next.batches = append(next.batches, b[:len(b):len(b)])
	}
	next.start(mem)
	next.openAll()
	return &next
}

// expectDurable fails the test unless a power failure now leaves exactly the expected batches, for the offline tools
// too, and no sign of damage.
func (r *redoNode) expectDurable() {
	r.t.Helper()
	for _, image := range r.crashImages() {
		if damage := checkRedo(r.t, image); damage != nil {
			r.t.Fatal(damage)
		}
		report, err := Inspect(image, testData, InspectOptions{VerifyAll: true, ReportMissing: true}, nil)
		testutil.Must(r.t, err)
		next := r.restarted(image)
		next.expectBatches()
		for _, s := range report.Shards {
			if i := int(s.Shard.Partition); i < len(next.logs) && (s.Verdict > WouldRepair || s.End != next.logs[i].Bounds().End) {
				r.t.Fatalf("inspection found %+v", s)
			}
		}
	}
}

// worstImage returns the disk after a power failure that has kept none of the unsynced bytes of log 0, and no new mark.
func (r *redoNode) worstImage() *vfstest.Mem {
	images := r.crashImages()
	worst := images[0]
	for _, image := range images {
		if len(readFile(r.t, image, r.segmentName(0))) < len(readFile(r.t, worst, r.segmentName(0))) {
			worst = image
		}
	}
	return worst
}

func checkRedo(t testing.TB, disk *vfstest.Mem) *redo.DamageError {
	t.Helper()
	view, err := journal.Load(disk, testData+"/journal")
	testutil.Must(t, err)
	damage, err := CheckRedo(disk, testShards, view)
	testutil.Must(t, err)
	return damage
}

// redoFiles returns the contents of the redo log's files by name.
func (r *redoNode) redoFiles() map[string][]byte {
	files := map[string][]byte{}
	for _, name := range redo.Paths(testShards) {
		if b, err := readFileLimited(r.mem, name, 1<<30); err == nil {
			files[path.Base(name)] = b
		}
	}
	return files
}

// failCalls returns a rule that fails each call of the given kind on a file whose name contains part.
func failCalls(kind vfstest.OpKind, part string, err error) vfstest.Rule {
	return vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == kind && strings.Contains(op.Path, part) }, Err: err}
}
