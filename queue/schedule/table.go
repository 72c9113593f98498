package schedule

import (
	"cmp"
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
	scheduleBytes = 720 // including its entries in a lane and a journal
	headerBytes   = 64
)

// schedule is one named schedule of a table.
type schedule struct {
	name        string
	def         *stored // nil only during the replay
	progress    progress
	hasProgress bool // false only during the replay
	// rezonedMs replaces progress.nextMs if this node has other rules for the zone than the one that has stored that.
	rezonedMs int64

	lane     *lane                    // nil during the replay, and after the deletion
	timer    deadline.Entry[schedule] // for the next tick, its retry, or the end of a schedule that is done
	inFlight bool                     // the task is writing its tick
	// alone gives the tick a batch of its own, because the topic has rejected the contents of its batch.
	alone bool

	versions journalVersions
	listedIn uint64 // see copyState.pass
}

// dueMs returns the time of the next tick, or 0.
func (s *schedule) dueMs() int64 { return cmp.Or(s.rezonedMs, s.progress.nextMs) }

// Table holds the schedules of one topic. Its exported methods are those of a projection.Machine, with the same rules.
type Table struct {
	s      *Service
	topic  *metadata.Topic // as of the load; its config may be outdated
	noted  *metadata.Topic // see noteLeaders
	stream Stream          // partition 0
	tx     *projection.Tx  // nil during the replay

	schedules sorted.Map[string, *schedule]
	lanes     map[int32]*lane      // by partition
	wakes     deadline.Queue[lane] // by the cluster's clock
	problems  map[*schedule]string // why the latest attempt to write a tick has failed
	accesses  map[string]int       // the number of schedules for each Author.Access that is not empty

	// writable is false until activate has run, which waits for the end of a mirror's copy.
	writable  bool
	stepEnded await.Signal

	journal *journal // nil unless a mirror reads the table
	copy    copyState

	timings    compiler
	key, value []byte // scratch space
}

// NewTable returns an empty table for partition 0 of a topic. It may block.
func (s *Service) NewTable(topic *metadata.Topic) (*Table, error) {
	stream, err := s.opts.Stream(topic, 0)
	if err != nil {
		return nil, err
	}
	return &Table{
		s: s, topic: topic, stream: stream, schedules: sorted.NewMap[string, *schedule](), lanes: map[int32]*lane{},
		problems: map[*schedule]string{}, accesses: map[string]int{},
	}, nil
}

func (t *Table) accountOf(user string) *budget.Budget {
	return t.s.opts.Memory.For(budget.Owner{Tenant: t.topic.Tenant, User: user})
}

func (d *stored) memoryBytes() int64 {
	a := &d.author
	return int64(scheduleBytes + len(d.Name) + len(d.Key) + len(d.Timing.Cron) + len(d.Timing.TimeZone) +
		d.recordBytes() + headerBytes*len(d.Headers) + len(a.Principal) + len(a.User) + len(a.Access))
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
	t.leaveLane(s)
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

// putNextTick stores p with the wall-clock time of its next tick, by this node's rules for the zone.
func (t *Table) putNextTick(s *schedule, p progress) {
	p.wall = 0
	if c, ok := t.wallCalendar(s); ok && p.nextMs != 0 && t.s.storesVersion4() {
		p.wall = c.wallOf(p.nextMs / 1000)
	}
	t.putProgress(s, p)
}

// applyZoneRules moves the next tick of s to where this node's rules have its wall-clock time. At the stored time, the
// tick would be early or late, and an early one would be followed by a second one for the same wall-clock time.
func (t *Table) applyZoneRules(s *schedule) {
	p := s.progress
	if p.wall == 0 {
		return
	}
	if c, ok := t.wallCalendar(s); ok && c.wallOf(p.nextMs/1000) != p.wall {
		s.rezonedMs = max(1000*c.atWall(p.wall), p.lastMs+1) // the due times of a schedule increase
		t.setTimer(s)
	}
}

// wallCalendar returns the calendar of s, if its ticks follow the wall clock of a zone whose rules can change.
func (t *Table) wallCalendar(s *schedule) (calendar, bool) {
	if timing := s.def.Timing; timing.Cron == "" || timing.TimeZone == "UTC" {
		return calendar{}, false
	}
	series, _ := t.timings.compile(s.def.Timing) // the tick reports an error
	c, ok := series.(calendar)
	return c, ok && c.followsWallClock()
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
			t.putNextTick(s, progress{nextMs: nextMs, offset: ids.NoOffset})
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

// Maintain starts the ticks if the topic has become writable, and notices new leaders of its partitions. Call it every
// few seconds.
func (t *Table) Maintain() {
	switch topic := t.currentTopic(); {
	case t.writable:
		t.noteLeaders(topic)
	case !topic.ReadOnly():
		t.activate(topic)
	}
}

// Deadline returns when Tick is next due, by the runtime's clock, or the zero time.
func (t *Table) Deadline() time.Time {
	next := t.wakes.Next()
	if !t.writable || next.IsZero() {
		return time.Time{}
	}
	return t.tx.Now().Add(next.Sub(t.s.opts.Now()))
}

// Tick starts the tasks of the lanes that have something to do.
func (t *Table) Tick() {
	if !t.writable || t.wakes.Next().IsZero() {
		return
	}
	now := t.s.opts.Now()
	for l := t.wakes.PopExpired(now); l != nil; l = t.wakes.PopExpired(now) {
		l.hasTask = true
		// If the service is not running yet, it starts the task when it is.
		t.s.startTask(func(ctx context.Context) { (&writer{t: t, lane: l}).run(ctx) })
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
