package queue

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
	"github.com/felixlog/felix/queue/queuetypes"
)

const (
	maxFailureBytes = queuetypes.MaxFailureBytes
	// maxWorkerBytes is the length to which the name of a worker is cut. One byte stores that length.
	maxWorkerBytes = 255

	failureHeaderBytes = 13
	// failureBytes is the approximate memory of a Failure without its strings.
	failureBytes = 96
	// failureMemoryDivisor keeps most of an account for the state without which a queue would stop.
	failureMemoryDivisor = 4
	// maxPageTextBytes ends a page of jobs or dead letters, whose front end has reserved memory only for the rest.
	maxPageTextBytes = 64 << 10
)

// Failure is the latest error that was reported for a job. Its zero value means that there is none. The strings are
// valid UTF-8, but come from a client, and may contain control characters.
type Failure struct {
	Text    string
	Worker  string // empty if it is unknown, or if the request named no delivery
	Attempt uint32
	UnixMs  int64
}

func (f Failure) memory() int64 {
	if f.Text == "" {
		return 0
	}
	return failureBytes + int64(len(f.Text)+len(f.Worker))
}

func (f Failure) encode(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint32(appendInt64(dst, f.UnixMs), f.Attempt)
	return append(append(append(dst, byte(len(f.Worker))), f.Worker...), f.Text...)
}

// failures holds the latest Failure of each of a group's jobs and dead letters. It is stored.
type failures struct {
	g        *group
	byOffset sorted.Map[ids.Offset, Failure]
	bytes    int64 // the group's part of Service.failureMemory
}

func newFailures(g *group) failures {
	return failures{g: g, byOffset: sorted.NewMap[ids.Offset, Failure]()}
}

// of returns the zero Failure if offset has none.
func (fs *failures) of(offset ids.Offset) Failure {
	f, _ := fs.byOffset.Get(offset)
	return f
}

func (fs *failures) offsets() []ids.Offset { return fs.byOffset.Keys() }

// leaveAccount and joinAccount must surround a change of the group's user.
func (fs *failures) leaveAccount() { fs.g.m.s.failureMemory.add(fs.g.owner(), -fs.bytes) }

func (fs *failures) joinAccount() { fs.g.m.s.failureMemory.add(fs.g.owner(), fs.bytes) }

func (fs *failures) apply(offset ids.Offset, v []byte) error {
	if len(v) < failureHeaderBytes || len(v) <= failureHeaderBytes+int(v[12]) {
		return fmt.Errorf("invalid failure of %d bytes at offset %d", len(v), offset)
	}
	both, workerBytes := string(v[failureHeaderBytes:]), v[12]
	fs.set(offset, Failure{
		Text: both[workerBytes:], Worker: both[:workerBytes], Attempt: binary.BigEndian.Uint32(v[8:]), UnixMs: decodeInt64(v),
	})
	return nil
}

// cutText returns at most limit bytes of text as valid UTF-8. The result does not retain a longer text.
func cutText(text string, limit int) string {
	if len(text) <= limit && utf8.ValidString(text) {
		return text
	}
	text = strings.ToValidUTF8(text[:min(len(text), limit+utf8.UTFMax)], "\uFFFD")
	// The only invalid bytes after this cut are those of a character that it has split.
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), limit)], ""))
}

// note stores the text of a, which ends the given attempt. It must precede the change of the job, so that both
// are in one batch. A text that cannot be stored is dropped, because the job must be retried all the same.
func (fs *failures) note(a jobAck, attempt uint32, worker string) {
	if a.failure == "" {
		return
	}
	f := Failure{Text: queuetypes.CutFailure(a.failure), Attempt: attempt, UnixMs: fs.g.m.s.nowMs()}
	if a.attempt != 0 || a.nonce != 0 { // otherwise the sender is an operator, and the worker has reported nothing
		f.Worker = cutText(worker, maxWorkerBytes)
	}
	old := fs.of(a.offset)
	if !fs.admit(f.memory() - old.memory()) {
		fs.g.m.s.metrics.textsDropped.Inc()
		return
	}
	fs.set(a.offset, f)
	fs.g.m.put(fs.g.name, failureRecord, a.offset, f.encode(fs.g.m.value[:0]))
}

func (fs *failures) admit(growth int64) bool {
	g := fs.g
	limit := g.m.accountOf(g.user).Limit() / failureMemoryDivisor
	return growth <= 0 || growth <= g.memory.Available() && g.m.s.failureMemory.add(g.owner(), 0)+growth <= limit
}

// set changes the failure of offset in memory. The zero Failure removes it.
func (fs *failures) set(offset ids.Offset, f Failure) {
	var old Failure
	if f.Text == "" {
		old, _ = fs.byOffset.Delete(offset)
	} else {
		old, _ = fs.byOffset.Set(offset, f)
	}
	growth := f.memory() - old.memory()
	fs.g.memory.Charge(growth)
	fs.bytes += growth
	fs.g.m.s.failureMemory.add(fs.g.owner(), growth)
}

func (fs *failures) drop(offset ids.Offset) {
	fs.set(offset, Failure{})
	fs.g.m.put(fs.g.name, failureRecord, offset, nil)
}

// release deletes the failure of offset once that is neither an unfinished job nor a dead letter. A job that
// changes its state must therefore enter the new one before it leaves the old one.
func (fs *failures) release(offset ids.Offset) {
	if _, found := fs.byOffset.Get(offset); !found {
		return
	}
	if _, dead := fs.g.dead.Get(offset); !dead && !fs.g.isUnfinished(offset) {
		fs.drop(offset)
	}
}

// dropBelow deletes the failures of deleted records. A text may quote its record, and must not outlast it.
func (fs *failures) dropBelow(start ids.Offset) {
	for offset, _, ok := fs.byOffset.Min(); ok && offset < start; offset, _, ok = fs.byOffset.Min() {
		fs.drop(offset)
		fs.g.m.split()
	}
}

// load deletes the failures whose jobs a repair of the state log has dropped. Nothing else would.
func (fs *failures) load() {
	for _, offset := range fs.offsets() {
		fs.release(offset)
		fs.g.m.split()
	}
}

// failureMemory sums the memory of failures over the shards of each account. mu is a leaf lock.
type failureMemory struct {
	mu    sync.Mutex
	bytes map[budget.Owner]int64
}

// add returns the new sum.
func (f *failureMemory) add(o budget.Owner, growth int64) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	sum := f.bytes[o] + growth
	if f.bytes[o] = sum; sum == 0 {
		delete(f.bytes, o)
	}
	return sum
}

// FailedJob is a dead letter with its last failure, which only those who may consume the queue may see.
type FailedJob struct {
	DeadLetter
	Failure Failure
}

// FailedJobs is like DeadLetters, but long texts shorten its result. next is the offset of the following dead letter,
// or NoOffset.
func (q Queue) FailedJobs(
	ctx context.Context, from ids.Offset, limit int,
) (jobs []FailedJob, next ids.Offset, err error) {
	next = ids.NoOffset
	err = q.commit(ctx, func(m *machine) error {
		g, textBytes := m.groups[q.name], 0
		if g == nil {
			return nil
		}
		for _, l := range g.dead.list(from, math.MaxInt64, limit+1) {
			if len(jobs) == limit || textBytes >= maxPageTextBytes {
				next = l.Offset
				break
			}
			f := g.failures.of(l.Offset)
			jobs, textBytes = append(jobs, FailedJob{l, f}), textBytes+len(f.Text)+len(f.Worker)
		}
		return nil
	})
	return jobs, next, err
}
