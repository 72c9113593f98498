package schedule_test

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// harness runs the schedules of one topic over in-memory logs, on fake time. It is their Stream.
type harness struct {
	queue.Stream // nil; a shard without groups calls only the methods below

	t      *testing.T
	ctx    context.Context //nolint:containedctx // the test's
	began  time.Time
	memory *budget.Budget
	topic  *metadata.Topic
	image  *metadata.Image

	version    metadata.MetadataVersion
	second     *harness         // only the Stream of partition 1
	leaders    schedule.Leaders // may be nil
	confirmErr error

	stream, state *projectiontest.Log
	queues        *queue.Service
	s             *schedule.Service
	stop          func()

	mu     sync.Mutex
	epoch  ids.LeaderEpoch
	epochs map[ids.Offset]ids.LeaderEpoch
	// stateBatches has, for each batch of the stream, the length of the state log when it was appended.
	stateBatches []int
	// before and after, if set, can delay or fail a publish before its append and after it.
	before, after func(batch []byte) error
	denied        map[string]bool // by Author.Access
}

var ann = schedule.Author{Principal: "User:ann", User: "ann", Access: "ann"}

// run calls test, and then checks that the state can be replayed and that no memory has leaked.
func run(t *testing.T, test func(*harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &harness{
			t: t, ctx: t.Context(), began: time.Now(), memory: budget.New(1 << 30), image: metadata.NewImage(nil),
			stream: projectiontest.NewLog(), state: projectiontest.NewLog(),
			epochs: map[ids.Offset]ids.LeaderEpoch{}, denied: map[string]bool{}, stop: func() {},
		}
		h.version, h.second = metadata.MetadataLatest, &harness{
			t: t, ctx: h.ctx, began: h.began, stream: projectiontest.NewLog(), state: h.state,
			epochs: map[ids.Offset]ids.LeaderEpoch{},
		}
		defer func() { h.stop() }()
		h.changeTopic(func(*metadata.Topic) {})
		h.start()
		test(h)
		synctest.Wait()
		live := h.snapshot()
		h.stop()
		projectiontest.CheckReplay(t, h.state, live, func(l *projectiontest.Log) string {
			h.open(l)
			defer h.stop()
			return h.snapshot()
		})
		h.equal("leaked memory", h.memory.Used(), 0)
	})
}

func (h *harness) changeTopic(change func(*metadata.Topic)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := metadata.Topic{
		ID: ids.TopicID{1}, Tenant: "acme", Namespace: "default", Name: "billing", Durable: true,
		Partitions: []metadata.Partition{{Leader: projectiontest.Self}},
		Config:     &kafkaconfig.TopicConfig{MaxMessageBytes: 1 << 20},
	}
	change(&t)
	b := metadata.NewBuilder(h.image)
	b.ReplaceTopic(h.topic, &t)
	b.SetMetadataVersion(h.version)
	h.topic, h.image = &t, b.Build(h.image.Version()+1)
}

func (h *harness) currentImage() *metadata.Image {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.image
}

// open creates a service that writes no ticks.
func (h *harness) open(state *projectiontest.Log) {
	host := projection.NewHost(projection.HostOptions{
		Self: projectiontest.Self, Term: func(ids.ShardID) (*replica.Term, error) { return state.Term() },
		Topic: func(id ids.TopicID) *metadata.Topic { return h.currentImage().TopicByID(id) },
	})
	h.queues = queue.New(queue.Options{
		Host: host, Image: h.currentImage, Stream: func(*metadata.Topic, int32) (queue.Stream, error) { return h, nil },
		Schedules: schedule.Options{
			Image: h.currentImage, Memory: h.memory, CheckAuthor: h.checkAuthor,
			Stream: func(_ *metadata.Topic, p int32) (schedule.Stream, error) { return []*harness{h, h.second}[p], nil },
			Place:  place, Leaders: h.leaders,
		},
	})
	h.s, h.stop = h.queues.Schedules(), func() { host.Close(h.ctx) }
	host.Start()
	host.TermChanged(h.topic.Shard(0).WithKind(ids.QueueLog))
	synctest.Wait()
}

func place(_ *metadata.Topic, key []byte) int32 {
	if key[0] == 'b' {
		return 1
	}
	return 0
}

func (h *harness) start() {
	h.epoch++
	h.open(h.state)
	ctx, cancel := context.WithCancel(h.ctx)
	var running sync.WaitGroup
	queues, closeHost := h.queues, h.stop
	running.Go(func() { queues.Run(ctx) })
	h.stop = func() {
		cancel()
		closeHost()
		running.Wait()
	}
	synctest.Wait()
}

// restartAfter stops the service for a while. It returns when the ticks that are due then have been written.
func (h *harness) restartAfter(outage time.Duration) {
	h.stop()
	time.Sleep(max(outage-time.Millisecond, 0))
	h.start()
	h.advance(min(outage, time.Millisecond)) // the shortest delay of a runtime's timer
}

// prefix returns a new log with the first batches of l.
func (h *harness) prefix(l *projectiontest.Log, batches int) *projectiontest.Log {
	out := projectiontest.NewLog()
	h.ok(l.Replica.Term().Scan(h.ctx, func(batch []byte) error {
		if out.Batches() < batches {
			out.Append(h.t, batch)
		}
		return nil
	}))
	return out
}

// advance lets time pass, and waits until all that is due has happened.
func (h *harness) advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (h *harness) Term() *replica.Term                                        { return h.stream.Replica.Term() }
func (*harness) KeepJobsFrom(ids.Offset) ids.Offset                           { return 0 }
func (h *harness) Confirm(context.Context) error                              { return h.confirmErr }
func (*harness) HasStateLog() bool                                            { return true }
func (*harness) CheckSchemas(_, _ []byte, _ []recordbatch.RecordHeader) error { return nil }

func (h *harness) OffsetSince(ctx context.Context, unixMs int64) (ids.Offset, error) {
	first := h.Term().Bounds().End
	err := h.Term().Scan(ctx, func(batch []byte) error {
		h.eachRecord(batch, func(r *recordbatch.Record) {
			if r.Timestamp >= unixMs {
				first = min(first, ids.Offset(r.Offset))
			}
		})
		return nil
	})
	return first, err
}

func (h *harness) EpochAt(offset ids.Offset) ids.LeaderEpoch {
	h.mu.Lock()
	defer h.mu.Unlock()
	if epoch, ok := h.epochs[offset]; ok {
		return epoch
	}
	return ids.NoEpoch
}

func (h *harness) checkAuthor(_ *metadata.Image, _ *metadata.Topic, access string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.denied[access] {
		return errcode.New(errcode.UnauthorizedTopic, access+" may not write")
	}
	return nil
}

func (h *harness) deny(access string, denied bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.denied[access] = denied
}

func (h *harness) intercept(before, after func(batch []byte) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.before, h.after = before, after
}

func (h *harness) Publish(_ context.Context, _ string, batch []byte, _ int) (offset ids.Offset, nowMs int64, err error) {
	h.mu.Lock()
	before, after := h.before, h.after
	h.mu.Unlock()
	if before != nil {
		if err := before(batch); err != nil {
			return 0, 0, err
		}
	}
	b, nowMs := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{}), time.Now().UnixMilli()
	h.eachRecord(batch, func(r *recordbatch.Record) { b.AppendBody(nowMs, r.Body()) })
	offset = h.append(b)
	if after != nil {
		err = after(batch)
	}
	return offset, nowMs, err
}

func (h *harness) append(b *recordbatch.Builder) ids.Offset {
	batch, err := b.Build()
	h.ok(err)
	h.mu.Lock()
	defer h.mu.Unlock()
	first := h.Term().Bounds().End
	h.stream.Append(h.t, batch)
	for offset := first; offset < h.Term().Bounds().End; offset++ {
		h.epochs[offset] = h.epoch
	}
	h.stateBatches = append(h.stateBatches, h.state.Batches())
	return first
}

// produce appends a client's record that looks like the tick of a schedule for a time since the start.
func (h *harness) produce(o recordbatch.BuilderOptions, name string, due time.Duration) {
	b := recordbatch.NewBuilder(nil, o)
	header := recordbatch.RecordHeader{Key: []byte(schedule.TickHeader), Value: fmt.Append(nil, h.at(due))}
	b.Append(time.Now().UnixMilli(), []byte(name), []byte("client"), header)
	h.append(b)
}

func (h *harness) eachRecord(batch []byte, visit func(*recordbatch.Record)) {
	r, err := recordbatch.NewRecordReader(batch, 1<<20)
	h.ok(err)
	defer r.Close()
	for r.Next() {
		visit(&r.Record)
	}
}

// at returns the Unix time of a duration since the start.
func (h *harness) at(d time.Duration) int64 { return h.began.Add(d).UnixMilli() }

func (h *harness) since(unixMs int64) time.Duration { return time.UnixMilli(unixMs).Sub(h.began) }

// ticks returns the stream's ticks as "NAME@DUE", with "+LATENESS" if they were late and "=VALUE" if they have one.
func (h *harness) ticks() (list []string) {
	h.ok(h.Term().Scan(h.ctx, func(batch []byte) error {
		h.eachRecord(batch, func(r *recordbatch.Record) {
			var dueMs int64
			headers := r.Headers()
			for header, ok := headers.Next(); ok; header, ok = headers.Next() {
				if string(header.Key) == schedule.TickHeader {
					dueMs, _ = strconv.ParseInt(string(header.Value), 10, 64)
				}
			}
			text := fmt.Sprintf("%s@%v", r.Key, h.since(dueMs))
			if r.Timestamp != dueMs {
				text += fmt.Sprint("+", time.Duration(r.Timestamp-dueMs)*time.Millisecond)
			}
			if r.Value == nil || len(r.Value) > 0 {
				text += fmt.Sprintf("=%.8s", r.Value)
			}
			if !bytes.Equal(r.Value, []byte("client")) {
				list = append(list, text)
			}
		})
		return nil
	}))
	return list
}

func (h *harness) wantTicks(want string) {
	h.t.Helper()
	h.equal("ticks", strings.Join(h.ticks(), " "), want)
}

func every(d time.Duration) schedule.Timing { return schedule.Timing{EveryMs: d.Milliseconds()} }

func (h *harness) once(d time.Duration) schedule.Timing {
	return schedule.Timing{HasAt: true, AtMs: h.at(d)}
}

func (h *harness) tryPut(name string, timing schedule.Timing, value string, by schedule.Author) error {
	_, err := h.s.Put(h.ctx, h.topic, &schedule.Definition{Name: name, Timing: timing, Value: []byte(value)}, by)
	return err
}

func (h *harness) put(name string, timing schedule.Timing) {
	h.t.Helper()
	h.ok(h.tryPut(name, timing, "", ann))
}

func (h *harness) get(name string) schedule.Info {
	h.t.Helper()
	info, err := h.s.Get(h.ctx, h.topic, name)
	h.ok(err)
	return info
}

func (h *harness) list() (all []schedule.Info) {
	h.t.Helper()
	for from, more := "", true; more; more = from != "" {
		page, next, err := h.s.List(h.ctx, h.topic, from, schedule.MaxListed)
		h.ok(err)
		all, from = append(all, page...), next
	}
	return all
}

// snapshot formats the stored state.
func (h *harness) snapshot() string {
	var text strings.Builder
	for _, info := range h.list() {
		text.Write(info.Definition.Value)
		info.Definition.Value, info.Problem = nil, ""
		fmt.Fprintln(&text, info)
	}
	return text.String()
}

func (h *harness) ok(err error) {
	if h.t.Helper(); err != nil {
		h.t.Fatal(err)
	}
}

// equal compares the printed forms of got and want.
func (h *harness) equal(what string, got, want any) {
	if h.t.Helper(); fmt.Sprint(got) != fmt.Sprint(want) {
		h.t.Fatalf("%s: got %.2000v, want %v", what, fmt.Sprint(got), want)
	}
}

func (h *harness) wantError(err error, kind errcode.Kind, text string) {
	if h.t.Helper(); errcode.Of(err) != kind || !strings.Contains(err.Error(), text) {
		h.t.Fatalf("got %v of kind %v, want %v with %q", err, errcode.Of(err), kind, text)
	}
}
