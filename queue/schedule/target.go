package schedule

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

// This file runs on the leader of the partition that receives ticks, which need not be the node with their table.

const (
	// A Search ends after this many bytes or ticks, so that it fits into the time and size of a call.
	searchPageBytes = 16 << 20
	searchPageTicks = 4096
)

var (
	errFenced   = errcode.New(errcode.NotLeader, "a search or a change of leader has overtaken the tick")
	errPageFull = errors.New("the page is full")
)

// Leaders reaches the leaders of partitions. Service implements it for those of this node, and Remote for all.
type Leaders interface {
	// Open returns a new token for Write, which replaces the previous one.
	Open(context.Context, ids.ShardID) (Opened, error)
	// Write publishes a batch of ticks, and waits for its commit. After an error, only Search shows the outcome.
	Write(context.Context, Write) (Written, error)
	// Search returns a page of the partition's ticks. No Write with an earlier token is appended after it.
	Search(context.Context, Search) (Found, error)
	// Locate returns the leader epochs of offsets.
	Locate(context.Context, Locate) (Located, error)
}

// Opened is the result of Leaders.Open.
type Opened struct {
	Token int64
	End   ids.Offset // no batch with the token gets a lower offset
}

// Write is the argument of Leaders.Write.
type Write struct {
	Shard        ids.ShardID
	Token        int64 // 0 for a tick that has no progress, and is never searched for
	Principal    string
	Batch        []byte
	PayloadBytes int
	DueMs        int64 // the latest in the batch
}

// Written describes the first record of a Write.
type Written struct {
	Offset      ids.Offset
	Epoch       ids.LeaderEpoch
	TimestampMs int64
}

// Search is the argument of Leaders.Search.
type Search struct {
	Shard  ids.ShardID
	From   ids.Offset
	FromMs int64 // the time at which to start if From is ids.NoOffset
}

// Found is the result of Leaders.Search.
type Found struct {
	Ticks []FoundTick
	// Next is the From of the following page. The search is complete once it has reached the End of its first page.
	Next, End ids.Offset
	Bytes     int    // that were read
	Damage    string // why the records from Next on cannot be read
}

// FoundTick is a record that looks like a tick.
type FoundTick struct {
	Name    string
	DueMs   int64
	Written Written
}

// Locate is the argument of Leaders.Locate.
type Locate struct {
	Shard   ids.ShardID
	Offsets []ids.Offset
}

// Located is the result of Leaders.Locate.
type Located struct {
	End    ids.Offset
	Epochs []ids.LeaderEpoch // one for each offset
}

// fence keeps a Write that was delayed on its way from following a Search, after which its ticks would be written
// again. It is only in memory: without it, no token is valid.
type fence struct {
	term    *replica.Term // in which the token was issued
	token   int64
	writing int // batches that may still be appended
	idle    await.Signal
	used    bool // since the latest sweep
}

// fences holds the fence of each partition that has received ticks lately. mu is a leaf lock.
type fences struct {
	mu      sync.Mutex
	byShard map[ids.ShardID]*fence
}

// renew invalidates the token of a shard, and returns a new one. idle is nil unless a batch is in flight.
func (fs *fences) renew(shard ids.ShardID, term *replica.Term) (token int64, idle <-chan struct{}) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.byShard[shard]
	if f == nil {
		f = new(fence)
		fs.byShard[shard] = f
	}
	f.term, f.token, f.used = term, 1+rand.Int64N(maxNumber), true
	if f.writing > 0 {
		idle = f.idle.Next()
	}
	return f.token, idle
}

// enter admits w. The caller must call leave once its batch can no longer be appended.
func (fs *fences) enter(w *Write, term *replica.Term) (leave func(), _ error) {
	if w.Token == 0 {
		return func() {}, nil
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.byShard[w.Shard]
	// Between two terms of this node, another leader may have served the search.
	if f == nil || f.token != w.Token || f.term != term {
		return nil, errFenced
	}
	f.writing++
	return func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		if f.writing--; f.writing == 0 {
			f.idle.Broadcast()
		}
	}, nil
}

// sweep deletes the fences that were not used since its previous call.
func (fs *fences) sweep() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	maps.DeleteFunc(fs.byShard, func(_ ids.ShardID, f *fence) bool {
		used := f.used
		f.used = false
		return !used && f.writing == 0 // a search must still find the batches in flight
	})
}

func (s *Service) streamOf(shard ids.ShardID) (Stream, error) {
	t, err := s.topicByID(shard.Topic)
	switch {
	case err != nil:
		return nil, err
	case shard.Partition < 0 || int(shard.Partition) >= len(t.Partitions):
		return nil, errcode.New(errcode.NotLeader, "this node does not know the partition yet")
	}
	return s.opts.Stream(t, shard.Partition)
}

// Open implements Leaders.
func (s *Service) Open(_ context.Context, shard ids.ShardID) (Opened, error) {
	stream, err := s.streamOf(shard)
	if err != nil {
		return Opened{}, err
	}
	token, _ := s.fences.renew(shard, stream.Term())
	return Opened{Token: token, End: stream.Term().Bounds().End}, nil
}

// Write implements Leaders.
func (s *Service) Write(ctx context.Context, w Write) (Written, error) {
	stream, err := s.streamOf(w.Shard)
	if err != nil {
		return Written{}, err
	}
	// This node's clock sets the timestamp, and may be slightly behind that of the sender.
	if earlyMs := min(w.DueMs-s.nowMs(), clockMarginMs); earlyMs > 0 {
		if err := await.Sleep(ctx, time.Duration(earlyMs)*time.Millisecond); err != nil {
			return Written{}, err
		}
	}
	leave, err := s.fences.enter(&w, stream.Term())
	if err != nil {
		return Written{}, err
	}
	var written Written
	done := make(chan error, 1)
	// The batch can be appended after the caller has given up, so the publish must outlast ctx.
	s.startTask(func(running context.Context) {
		var err error
		written.Offset, written.TimestampMs, err = stream.Publish(running, w.Principal, w.Batch, w.PayloadBytes)
		if err == nil {
			written.Epoch = stream.EpochAt(written.Offset)
		}
		if running.Err() == nil { // otherwise the batch may still be queued, and only the next leader can search
			leave()
		}
		done <- err
	})
	select {
	case err := <-done:
		return written, err
	case <-ctx.Done():
		return Written{}, errcode.New(errcode.Unacknowledged, "the tick is waiting for the partition's replicas")
	}
}

// Locate implements Leaders.
func (s *Service) Locate(ctx context.Context, q Locate) (Located, error) {
	stream, err := s.streamOf(q.Shard)
	if err == nil {
		err = stream.Confirm(ctx) // a leader that has been replaced lacks the latest ticks
	}
	if err != nil {
		return Located{}, err
	}
	out := Located{End: stream.Term().Bounds().End, Epochs: make([]ids.LeaderEpoch, len(q.Offsets))}
	for i, offset := range q.Offsets {
		out.Epochs[i] = stream.EpochAt(offset)
	}
	return out, nil
}

// Search implements Leaders.
func (s *Service) Search(ctx context.Context, q Search) (Found, error) {
	stream, err := s.streamOf(q.Shard)
	if err != nil {
		return Found{}, err
	}
	term := stream.Term()
	if _, idle := s.fences.renew(q.Shard, term); idle != nil {
		select {
		case <-idle:
		case <-ctx.Done():
			return Found{}, ctx.Err()
		}
	}
	// A leader that has been replaced lacks the latest ticks.
	if err := stream.Confirm(ctx); err != nil {
		return Found{}, err
	}
	// The end of the log can hold ticks that are not committed yet. They cannot be read, but will be.
	page := Found{End: term.Bounds().End}
	if err := awaitCommit(ctx, term, page.End); err != nil {
		return Found{}, err
	}
	if q.From == ids.NoOffset {
		if q.From, err = stream.OffsetSince(ctx, q.FromMs); err != nil {
			return Found{}, err
		}
	}
	page.Next = max(q.From, term.Bounds().LocalStart) // the ticks do not wait for the object store
	if page.Next >= page.End {
		return page, nil
	}
	cursor := term.CursorAt(page.Next)
	switch err := term.ScanFrom(ctx, &cursor, func(batch []byte) error { return page.add(stream, batch) }); {
	case err == nil:
		page.Next = page.End
	case errors.Is(err, errPageFull):
	case ctx.Err() != nil:
		return Found{}, ctx.Err()
	default:
		// The end of the term also ends a scan. The next leader can read the records.
		if err := stream.Confirm(ctx); err != nil {
			return Found{}, err
		}
		page.Damage = err.Error()
	}
	return page, nil
}

func awaitCommit(ctx context.Context, term *replica.Term, end ids.Offset) error {
	done := make(chan error, 1)
	waiter := &replica.Waiter{Until: end, Level: replica.Committed, Notify: func(err error) { done <- err }}
	if waiting, err := term.Await(waiter); !waiting {
		return err
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		term.CancelWait(waiter)
		return ctx.Err()
	}
}

// add appends the ticks in a batch.
func (f *Found) add(stream Stream, batch []byte) error {
	if f.Bytes >= searchPageBytes || len(f.Ticks) >= searchPageTicks {
		return errPageFull
	}
	h, _, _, err := recordbatch.Next(batch)
	if err != nil {
		return err
	}
	f.Bytes, f.Next = f.Bytes+len(batch), ids.Offset(h.NextOffset())
	// Ticks have no producer, so this passes over transactions and most of Kafka's batches.
	if h.ProducerID != recordbatch.NoProducerID {
		return nil
	}
	// No batch of ticks is larger. That also limits the time for a batch that is highly compressed.
	const maxDecodedBytes = 2 * maxBatchBytes
	r, err := recordbatch.NewRecordReader(batch, maxDecodedBytes)
	if err != nil {
		return nil // a batch that cannot be decoded is not one of ticks
	}
	defer r.Close()
	for r.Next() {
		name, dueMs := identifyTick(&r.Record)
		if dueMs == 0 || len(name) > MaxNameBytes {
			break // ticks share their batch with no other record
		}
		offset := ids.Offset(r.Record.Offset)
		f.Bytes += r.Record.Size()
		f.Ticks = append(f.Ticks, FoundTick{string(name), dueMs, Written{offset, stream.EpochAt(offset), r.Record.Timestamp}})
	}
	return nil
}
