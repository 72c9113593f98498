package projectiontest

import (
	"errors"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// Self is the broker that holds a Log.
const Self ids.BrokerID = 1

// Log is a real replica over an in-memory store whose commits and failures are controlled by the test.
type Log struct {
	Replica *replica.Replica
	Manager *replica.Manager

	image *metadata.Image // the metadata that Manager has applied

	leaseExpired atomic.Bool

	mu         sync.Mutex
	batches    []storedBatch
	start, end ids.Offset
	paused     bool
	appendErr  error
	heldChunks *atomic.Int64 // see CountHeldChunks
}

type storedBatch struct {
	data []byte
	next ids.Offset
}

// NewLog returns an empty log that is led by Self and commits every append immediately.
func NewLog() *Log { return new(Log).open() }

// open creates l's replica and makes it the leader.
func (l *Log) open() *Log {
	l.Manager = replica.NewManager(replica.ManagerOptions{
		Self: Self, Storage: noFiles{}, LeaseValid: func() bool { return !l.leaseExpired.Load() },
	})
	l.image = metadata.NewImage(nil)
	l.Assign(metadata.Partition{Leader: Self, Epoch: 1, Replicas: []ids.BrokerID{Self}})
	var err error
	if l.Replica, err = l.Manager.Attach(ids.ShardID{Topic: topicID}, (*store)(l), true); err != nil {
		panic(err)
	}
	return l
}

var topicID = ids.TopicID{1}

// Assign changes the assignment of the log, which has Quorum consistency. Records cannot be replicated.
func (l *Log) Assign(p metadata.Partition) {
	b := metadata.NewBuilder(l.image)
	b.ReplaceTopic(l.image.TopicByID(topicID), &metadata.Topic{
		ID: topicID, Durable: true, Consistency: metadata.ConsistencyQuorum, Partitions: []metadata.Partition{p},
	})
	l.image = b.Build(l.image.Version() + 1)
	l.Manager.ApplyImage(l.image)
	for l.Manager.RunJob() {
	}
}

// noFiles is the replica.Storage of a node without logs on disk.
type noFiles struct{}

func (noFiles) Exists(ids.ShardID) bool  { return false }
func (noFiles) Open(ids.ShardID) error   { return errors.ErrUnsupported }
func (noFiles) Drop(ids.ShardID) error   { return nil }
func (noFiles) Reopen(ids.ShardID) error { return errors.ErrUnsupported }

func (noFiles) LogOptions(ids.ShardID) log.Options {
	return log.Options{Shared: &log.Shared{FS: vfstest.NewMem()}}
}

// Term returns the current term. Use it for NewHost.
func (l *Log) Term() (*replica.Term, error) {
	t := l.Replica.Term()
	return t, t.Ended()
}

// Lead makes Self the leader in a new epoch.
func (l *Log) Lead() {
	l.Assign(metadata.Partition{Leader: Self, Epoch: l.Replica.Epoch() + 1, Replicas: []ids.BrokerID{Self}})
}

// Resign ends the term in favor of another broker.
func (l *Log) Resign() {
	const other = Self + 1
	l.Assign(metadata.Partition{Leader: other, Epoch: l.Replica.Epoch() + 1, Replicas: []ids.BrokerID{Self, other}})
}

// SetLease lets the node's lease expire, or renews it. An expiry ends the term only at the next Manager.Tick.
func (l *Log) SetLease(valid bool) { l.leaseExpired.Store(!valid) }

// Pause leaves later appends uncommitted until Commit or Resume.
func (l *Log) Pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.paused = true
}

// Resume undoes Pause and commits the appended records.
func (l *Log) Resume() {
	l.mu.Lock()
	l.paused = false
	l.mu.Unlock()
	l.Commit()
}

// Commit commits the records appended so far.
func (l *Log) Commit() { l.Replica.OnDurable((*store)(l).Bounds().End, nil) }

// FailAppends makes appends fail with err, or succeed again if err is nil.
func (l *Log) FailAppends(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.appendErr = err
}

// Batches returns the number of batches in the log.
func (l *Log) Batches() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.batches)
}

// CountHeldChunks returns a counter of the chunks that later reads have returned, and that have not been released.
func (l *Log) CountHeldChunks() *atomic.Int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.heldChunks = new(atomic.Int64)
	return l.heldChunks
}

// DropBatch removes the batch that ends at the offset next, as compaction does when it keeps none of its records.
func (l *Log) DropBatch(next ids.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.batches = slices.DeleteFunc(l.batches, func(b storedBatch) bool { return b.next == next })
}

// Append appends an encoded batch directly, bypassing any runtime.
func (l *Log) Append(tb testing.TB, batch []byte) {
	tb.Helper()
	h, err := recordbatch.ParseHeader(batch)
	if err == nil {
		_, err = l.Replica.Term().Append(log.AppendInput{Batch: batch, Header: h})
	}
	if err != nil {
		tb.Fatalf("append: %v", err)
	}
	l.Replica.Term().Commit(false)
}

// store implements replica.Store without adding methods to Log.
type store Log

func (s *store) Append(in log.AppendInput) (log.AppendResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.appendErr != nil {
		return log.AppendResult{}, s.appendErr
	}
	if in.Conditional && in.Expected != s.end {
		return log.AppendResult{}, &errcode.OffsetMismatchError{Tail: int64(s.end)}
	}
	base, data := s.end, slices.Clone(in.Batch)
	recordbatch.SetBaseOffset(data, int64(base))
	s.end += ids.Offset(in.Header.LastOffsetDelta) + 1
	s.batches = append(s.batches, storedBatch{data, s.end})
	return log.AppendResult{Base: base, Next: s.end}, nil
}

func (s *store) Bounds() log.Bounds {
	s.mu.Lock()
	defer s.mu.Unlock()
	return log.Bounds{Start: s.start, End: s.end}
}

// Read returns one batch at a time.
func (s *store) Read(from, limit ids.Offset, _ int, _ bool, dst []log.Chunk) ([]log.Chunk, int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := sort.Search(len(s.batches), func(i int) bool { return s.batches[i].next > from })
	if i == len(s.batches) || s.batches[i].next > limit {
		return dst, 0, nil
	}
	chunk := log.Chunk{Data: s.batches[i].data}
	if held := s.heldChunks; held != nil {
		held.Add(1)
		chunk.Ref = buf.OnRelease(func() { held.Add(-1) })
	}
	return append(dst, chunk), len(chunk.Data), nil
}

func (s *store) RequestSync() {
	s.mu.Lock()
	paused, end := s.paused, s.end
	s.mu.Unlock()
	if !paused {
		s.Replica.OnDurable(end, nil)
	}
}

func (s *store) SyncNow() (ids.Offset, error) {
	s.RequestSync()
	return s.Replica.Term().ReadLimit(), nil
}

func (s *store) AdvanceStart(to ids.Offset) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start = to
	return nil
}

func (*store) SetFloor(ids.Offset) {}
func (*store) Close(bool) error    { return nil }
func (*store) Delete() error       { return nil }
