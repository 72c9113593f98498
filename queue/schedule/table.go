package schedule

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

// Approximate memory in bytes, beside the texts.
const (
	scheduleBytes = 640 // including its entries in a journal
	headerBytes   = 64
)

// schedule is one named schedule of a table.
type schedule struct {
	name        string
	def         *stored // nil only during the replay
	progress    progress
	hasProgress bool // false only during the replay

	timer    deadline.Entry[schedule] // for the next tick, its retry, or the end of a schedule that is done
	inFlight bool                     // the task is writing its tick
	// alone gives the tick a batch of its own, because the topic has rejected the contents of its batch.
	alone bool

	versions journalVersions
	listedIn uint64 // see copyState.pass
}

// Table holds the schedules of one topic. Its exported methods are those of a projection.Machine, with the same rules.
type Table struct {
	s      *Service
	topic  *metadata.Topic // as of the load; its config may be outdated
	stream Stream
	tx     *projection.Tx // nil during the replay

	schedules sorted.Map[string, *schedule]
	timers    deadline.Queue[schedule] // by the cluster's clock
	problems  map[*schedule]string     // why the latest attempt to write a tick has failed
	accesses  map[string]int           // the number of schedules for each Author.Access that is not empty

	// mark is the stream offset from which there can be ticks whose progress is not stored, or ids.NoOffset.
	mark ids.Offset
	// mustSearch is set while it is unknown which ticks the stream has from mark on.
	mustSearch bool
	// writable is false until activate has run, which waits for the end of a mirror's copy.
	writable  bool
	hasTask   bool
	stepEnded await.Signal
	resumeAt  time.Time // no step starts before this; see finish

	journal *journal // nil unless a mirror reads the table
	copy    copyState

	key, value []byte // scratch space
}

// NewTable returns an empty table for partition 0 of a topic. It may block.
func (s *Service) NewTable(topic *metadata.Topic) (*Table, error) {
	stream, err := s.opts.Stream(topic)
	if err != nil {
		return nil, err
	}
	return &Table{
		s: s, topic: topic, stream: stream, schedules: sorted.NewMap[string, *schedule](), mark: ids.NoOffset,
		problems: map[*schedule]string{}, accesses: map[string]int{},
	}, nil
}

func (t *Table) accountOf(user string) *budget.Budget {
	return t.s.opts.Memory.For(budget.Owner{Tenant: t.topic.Tenant, User: user})
}

func (d *stored) memoryBytes() int64 {
	a := &d.author
	return int64(scheduleBytes + len(d.Name) + len(d.Timing.Cron) + len(d.Timing.TimeZone) + d.recordBytes() +
		headerBytes*len(d.Headers) + len(a.Principal) + len(a.User) + len(a.Access))
}

func (t *Table) ensure(name string) *schedule {
	s, ok := t.schedules.Get(name)
	if !ok {
		s = &schedule{name: name}
		t.schedules.Set(name, s)
	}
	return s
}

// define replaces the definition of s in memory. d is nil to remove it.
func (t *Table) define(s *schedule, d *stored) {
	account := func(d *stored, sign int) {
		if d == nil {
			return
		}
		t.accountOf(d.author.User).Charge(int64(sign) * d.memoryBytes())
		if access := d.author.Access; access != "" {
			if t.accesses[access] += sign; t.accesses[access] == 0 {
				delete(t.accesses, access)
			}
		}
	}
	account(s.def, -1)
	account(d, 1)
	s.def = d
}

func (t *Table) forget(s *schedule) {
	t.define(s, nil)
	t.timers.Remove(&s.timer)
	t.schedules.Delete(s.name)
	delete(t.problems, s)
}

// admitMemory checks that d may replace the definition of s, which is nil for a new schedule.
func (t *Table) admitMemory(s *schedule, d *stored) error {
	growth := d.memoryBytes()
	if s != nil && s.def.author.User == d.author.User {
		growth -= s.def.memoryBytes()
	}
	if !t.accountOf(d.author.User).Admit(growth) {
		return errcode.New(errcode.LimitExceeded,
			"the user's share of queues memory is full: delete schedules or queues, or raise memory_budget_bytes")
	}
	return nil
}

func (t *Table) setProblem(s *schedule, problem string) {
	if problem != "" {
		t.problems[s] = problem
	} else if len(t.problems) > 0 {
		delete(t.problems, s)
	}
}

func (t *Table) setTimer(s *schedule) {
	atMs := s.progress.nextMs
	if atMs == 0 {
		atMs = s.progress.writtenMs + keepDoneMs + 1
	}
	t.timers.Set(s, &s.timer, time.UnixMilli(atMs))
}

// currentTopic returns the topic in the latest metadata.
func (t *Table) currentTopic() *metadata.Topic {
	if topic := t.s.opts.Image().TopicByID(t.topic.ID); topic != nil {
		return topic
	}
	return t.topic // the table is about to be stopped
}

// Start completes the load.
func (t *Table) Start(tx *projection.Tx) {
	t.tx = tx
	for _, s := range t.schedules.Values() {
		// Both records are written in one batch, so only the repair of a damaged log can leave one without the other.
		switch {
		case s.def == nil:
			t.s.opts.Logger.Error("a schedule has lost its definition: set it again", t.logFields(s)...)
			t.delete(s)
		case !s.hasProgress:
			t.s.opts.Logger.Warn("a schedule has lost its progress, and starts anew", t.logFields(s)...)
			nextMs := t.s.nowMs() // if the timing is invalid here, the tick reports that
			if series, err := s.def.Timing.compile(); err == nil {
				nextMs = series.first(nextMs)
			}
			t.putProgress(s, progress{nextMs: nextMs, offset: ids.NoOffset})
			tx.Split()
		default:
			t.setTimer(s)
		}
	}
	t.Maintain()
}

func (t *Table) logFields(s *schedule) []zap.Field {
	return []zap.Field{
		zap.String("tenant", t.topic.Tenant), zap.String("topic", t.topic.FullName()), zap.String("schedule", s.name),
	}
}

// Maintain starts the ticks if the topic has become writable. Call it every few seconds.
func (t *Table) Maintain() {
	if t.writable {
		return
	}
	if topic := t.currentTopic(); !topic.ReadOnly() {
		t.activate(topic)
	}
}

// activate reconciles the progress with the stream, once only this leader writes to that.
func (t *Table) activate(topic *metadata.Topic) {
	t.writable, t.mustSearch = true, t.mark != ids.NoOffset
	dropsCopies := topic.Mirror != nil && topic.Mirror.NoSchedules
	end := t.stream.Term().Bounds().End
	var timings compiler
	for _, s := range t.schedules.Values() {
		p := s.progress
		if dropsCopies && s.def.copied {
			t.delete(s)
			continue
		}
		if p.offset == ids.NoOffset {
			continue
		}
		// The stream and the state log are synced and copied independently, so the stream can lack the latest tick.
		// A record that has taken its offset always has another, known epoch.
		epoch := t.stream.EpochAt(p.offset)
		replaced := epoch != p.epoch && epoch != ids.NoEpoch && p.epoch != ids.NoEpoch
		if p.offset < end && !replaced {
			continue
		}
		// The times that this tick has skipped will be counted again.
		if series, err := timings.compile(s.def.Timing); err == nil && p.nextMs > p.lastMs {
			_, skipped := series.after(p.lastMs, p.nextMs-1)
			p.skipped = max(p.skipped-skipped, 0)
		}
		t.putProgress(s, progress{nextMs: p.lastMs, skipped: p.skipped, offset: ids.NoOffset})
		t.tx.Split()
	}
}

// Deadline returns when Tick is next due, by the runtime's clock, or the zero time.
func (t *Table) Deadline() time.Time {
	next := t.timers.Next()
	switch {
	case !t.writable || t.hasTask:
		return time.Time{}
	case t.mustSearch:
		return t.tx.Now()
	case next.IsZero():
		return next
	case next.Before(t.resumeAt):
		next = t.resumeAt
	}
	return t.tx.Now().Add(next.Sub(t.s.opts.Now()))
}

// Tick starts the task that writes the ticks, if one is due.
func (t *Table) Tick() {
	if at := t.Deadline(); !at.IsZero() && !at.After(t.tx.Now()) {
		t.hasTask = true
		// If the service is not running yet, it starts the task when it is.
		t.s.startTask(func(ctx context.Context) { (&writer{t: t}).run(ctx) })
	}
}

// Stop releases the table's memory, and wakes the requests that wait for a tick.
func (t *Table) Stop() {
	t.schedules.Scan(func(_ string, s *schedule) bool {
		if s.def != nil {
			t.accountOf(s.def.author.User).Release(s.def.memoryBytes())
		}
		return true
	})
	t.dropJournal()
	t.stepEnded.Broadcast()
}

// Owned lists the schedules that r selects.
func (t *Table) Owned(r *budget.Release) (names []string) {
	t.schedules.Scan(func(name string, s *schedule) bool {
		if r.Selects(t.topic.Tenant, s.def.author.User) {
			names = append(names, name)
		}
		return true
	})
	return names
}

// Release deletes a schedule if r selects and approves it.
func (t *Table) Release(name string, r *budget.Release) {
	s, ok := t.schedules.Get(name)
	if !ok || !r.Selects(t.topic.Tenant, s.def.author.User) {
		return
	}
	inUse := ""
	if s.progress.nextMs != 0 {
		inUse = "has a next tick"
	}
	if r.Approve(t.topic.FullName()+"/"+name, inUse) {
		t.delete(s)
	}
}
