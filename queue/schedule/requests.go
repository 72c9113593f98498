package schedule

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// Limits of Service.List.
const (
	MaxListed = 1000
	// MaxListedBytes limits the sum of Info.Bytes.
	MaxListedBytes = 512 << 10
)

// ErrNotFound means that the topic has no schedule of the given name.
var ErrNotFound = errcode.New(errcode.ResourceNotFound, "the topic has no such schedule")

var errTickInProgress = errcode.New(errcode.NotReady,
	"nothing was changed, because a tick is waiting for the partition's replicas: try again")

// Info describes a schedule. Its slices must not be modified.
type Info struct {
	Definition Definition
	Author     string // the principal; empty if it is unknown
	// NextMs is the due time of the next tick, or 0 if the schedule is done. LastMs is that of the latest, or 0.
	NextMs, LastMs int64
	// UpcomingMs has the next few times, and is set only by Put and Get. It is empty during a pause.
	UpcomingMs []int64
	// LastOffset is that of the latest tick, or ids.NoOffset if the current timing has had none in Partition.
	LastOffset ids.Offset
	Partition  int32  // of the ticks
	Paused     bool   // by the action Pause; NextMs can then be in the past
	Skipped    int64  // the times that got no tick of their own, because an earlier tick was late
	Problem    string // why the schedule cannot write; it names a remedy
}

// Bytes returns the approximate size of i.
func (i *Info) Bytes() int {
	const fixedBytes = 384
	return fixedBytes + i.Definition.maxTickBytes() + len(i.Definition.Timing.Cron) + len(i.Author)
}

// CheckAvailable fails unless the topic can have schedules.
func CheckAvailable(t *metadata.Topic) error {
	if !t.Durable || t.Internal {
		return invalidf("the topic is only in memory, so it cannot have schedules")
	}
	return nil
}

// Validate returns the error with which Put would reject d as a new schedule of any topic. It names the field.
func (d *Definition) Validate(nowMs int64) error {
	_, err := d.firstTick(nowMs)
	return cmp.Or(d.checkRequest(), err)
}

// withUpcoming returns i with UpcomingMs.
func (i Info) withUpcoming(nowMs int64) Info {
	const count = 3
	series, err := i.Definition.Timing.compile()
	for ms := i.NextMs; err == nil && !i.Paused && ms != 0 && len(i.UpcomingMs) < count; {
		i.UpcomingMs = append(i.UpcomingMs, ms)
		ms, _ = series.after(ms, max(ms, nowMs))
	}
	return i
}

func (d *Definition) firstTick(nowMs int64) (int64, error) {
	series, err := d.Timing.normalized().compile()
	if err != nil {
		return 0, err
	}
	firstMs := series.first(nowMs)
	switch {
	case d.Timing.isSingle() && firstMs < nowMs-keepDoneMs:
		return 0, invalidf("at is %s, which is more than a day ago", time.UnixMilli(firstMs).UTC().Format(time.RFC3339))
	case firstMs == 0:
		return 0, invalidf("cron %.64q never matches a date", d.Timing.Cron)
	}
	return firstMs, nil
}

// Put creates or replaces a schedule, and returns after the commit. If its timing is unchanged, so is its next tick.
// It does not end a Pause. No tick of the previous definition is written after Put returns. The caller must authorize
// the request.
//
// It fails with InvalidRequest for an invalid definition, with LimitExceeded, and while a mirror copies the topic.
func (s *Service) Put(ctx context.Context, t *metadata.Topic, def *Definition, by Author) (Info, error) {
	// Only a new timing must have a tick to come. A single tick that is long overdue can still be repaired or taken over.
	err := cmp.Or(CheckAvailable(t), t.CheckWritable(), def.checkRequest(), def.CheckVersion(s.opts.Image()))
	if err != nil {
		return Info{}, err
	}
	d := &stored{Definition: def.owned(), author: by}
	if err := s.checkTick(t, d); err != nil {
		return Info{}, err
	}
	var info described
	isRepeat := func(old *schedule) bool { return old.def.equals(s.successor(old, d)) }
	err = s.change(ctx, t, d.Name, isRepeat, func(table *Table, old *schedule) error {
		current, err := table.set(old, s.successor(old, d))
		if err == nil {
			info = table.describe(current)
		}
		return err
	})
	return info.withUpcoming(s.nowMs()), err
}

// successor returns the definition that a request for d stores in place of old, which may be nil.
func (s *Service) successor(old *schedule, d *stored) *stored {
	next := *d
	if old != nil {
		next.pause = old.def.pause & pausedManually // an application sets its schedules at each start
	}
	// The readers of a schedule without a key may expect its ticks in partition 0.
	keepsPartition0 := old != nil && old.def.Key == "" || !s.storesVersion4()
	if next.Key == "" && !keepsPartition0 {
		next.Key = next.Name
	}
	return &next
}

func (d *stored) equals(o *stored) bool { return bytes.Equal(d.encode(nil), o.encode(nil)) }

// checkTick returns the error with which the topic would reject a tick of d.
func (s *Service) checkTick(t *metadata.Topic, d *stored) error {
	stream, err := s.opts.Stream(t, 0)
	if err != nil {
		return err
	}
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	d.appendTick(b, s.nowMs())
	batch, err := b.Build()
	switch {
	case err != nil:
		return err
	case len(batch) > int(t.Config.MaxMessageBytes):
		err = recordbatch.ErrTooLarge
	default:
		err = stream.CheckSchemas(d.tickKey(), d.Value, d.Headers)
	}
	if err != nil {
		return errcode.New(errcode.Of(err), describeProblem(err))
	}
	return nil
}

// set stores d in place of old, which is nil for a new schedule.
func (t *Table) set(old *schedule, d *stored) (*schedule, error) {
	if old == nil && t.schedules.Len() >= MaxPerTopic {
		return nil, errcode.Newf(errcode.LimitExceeded, "the topic has %d schedules, which is the limit: use another topic",
			MaxPerTopic)
	}
	if err := t.admitMemory(old, d); err != nil {
		return nil, err
	}
	if old != nil && old.def.Timing == d.Timing {
		// Applications repeat the request at each start, which should cost no write.
		if !old.def.equals(d) {
			t.putDefinition(old, d)
			t.setProblem(old, "")
			t.setTimer(old) // a tick that is waiting for its retry may succeed now
			t.replan(old, t.currentTopic())
		}
		return old, nil
	}
	firstMs, err := d.firstTick(t.s.nowMs())
	if err != nil {
		return nil, err
	}
	s := t.ensure(d.Name)
	p := s.progress
	// Without the offset, a load cannot make a tick of the old timing due again.
	p.nextMs, p.offset, p.partition = firstMs, ids.NoOffset, t.s.partitionOf(t.currentTopic(), &d.Definition)
	t.putDefinition(s, d)
	t.putNextTick(s, p)
	return s, nil
}

// Delete removes a schedule, and returns after the commit. No tick of it is written after that. It does not delete the
// ticks. The caller must authorize the request.
func (s *Service) Delete(ctx context.Context, t *metadata.Topic, name string) (existed bool, _ error) {
	if err := cmp.Or(CheckAvailable(t), t.CheckWritable(), CheckName(name)); err != nil {
		return false, err
	}
	if ok, err := s.hasTable(ctx, t); !ok {
		return false, err
	}
	isRepeat := func(*schedule) bool { return false }
	err := s.change(ctx, t, name, isRepeat, func(table *Table, old *schedule) error {
		if existed = old != nil; existed {
			table.delete(old)
		}
		return nil
	})
	return existed, err
}

// change calls apply with a schedule, or with nil if there is none, once no tick of it can be in flight. It does not
// wait if isRepeat reports that apply will change nothing.
func (s *Service) change(
	ctx context.Context, t *metadata.Topic, name string, isRepeat func(*schedule) bool,
	apply func(*Table, *schedule) error,
) error {
	for {
		var stepEnded <-chan struct{}
		err := s.commit(ctx, t, func(table *Table) error {
			if !table.writable {
				return cmp.Or(table.currentTopic().CheckWritable(), error(errReloaded))
			}
			old, _ := table.schedules.Get(name)
			// A search identifies a tick by its name and time, so it needs the definitions that have written them.
			if old != nil && (old.inFlight || old.lane.mustSearch) && !isRepeat(old) {
				stepEnded = table.stepEnded.Next()
				return nil
			}
			if err := table.tx.CheckCapacity(); err != nil {
				return err
			}
			return apply(table, old)
		})
		if stepEnded == nil {
			return err
		}
		select {
		case <-stepEnded:
		case <-ctx.Done():
			return errTickInProgress
		}
	}
}

// commit runs request under the runtime's lock, and waits until all state that it saw or wrote is committed.
func (s *Service) commit(ctx context.Context, t *metadata.Topic, request func(*Table) error) error {
	var committed <-chan error
	err := s.host.LoadAndDo(ctx, t.Shard(0), func(table *Table) error {
		table.Maintain()
		err := request(table)
		committed = table.commitResult()
		return err
	})
	if committed == nil {
		return err
	}
	return cmp.Or(<-committed, err)
}

// hasTable reports whether the topic can have schedules stored. Most have no state log, and a load would create one.
func (s *Service) hasTable(ctx context.Context, t *metadata.Topic) (bool, error) {
	stream, err := s.opts.Stream(t, 0)
	switch {
	case err != nil:
		return false, err
	case stream.HasStateLog():
		return true, nil
	}
	return false, stream.Confirm(ctx) // a leader that has been replaced may lack the log
}

// described is an Info whose author has yet to be checked, which needs no lock.
type described struct {
	Info
	access string
	pause  pause
}

func (t *Table) describe(s *schedule) described {
	p, problem := s.progress, t.problems[s]
	isLate := p.nextMs != 0 && s.dueMs() <= t.s.nowMs() && !s.def.pause.isManual()
	if problem == "" && isLate && p.partition != 0 && s.lane.problem != "" {
		problem = fmt.Sprintf("partition %d is unavailable; see felixctl cluster status: %s", p.partition, s.lane.problem)
	}
	if !t.writable && p.nextMs != 0 {
		problem = "a mirror copies the schedule, which ticks here only after felixctl mirror promote or failover"
	}
	return described{Info{
		Definition: s.def.Definition, Author: s.def.author.Principal, NextMs: s.dueMs(), LastMs: p.lastMs,
		LastOffset: p.offset, Partition: p.partition, Paused: s.def.pause.isManual(), Skipped: p.skipped, Problem: problem,
	}, s.def.author.Access, s.def.pause}
}

// Get returns a schedule, or ErrNotFound. The caller must authorize the request.
func (s *Service) Get(ctx context.Context, t *metadata.Topic, name string) (Info, error) {
	if err := CheckName(name); err != nil {
		return Info{}, err
	}
	list, _, err := s.List(ctx, t, name, 1)
	switch {
	case err != nil:
		return Info{}, err
	case len(list) == 0 || list[0].Definition.Name != name:
		return Info{}, ErrNotFound
	}
	return list[0].withUpcoming(s.nowMs()), nil
}

// List returns up to limit schedules from a name on, sorted by the bytes of their names, within MaxListed and
// MaxListedBytes. next is the name at which the next page starts, or empty. The caller must authorize the request.
func (s *Service) List(
	ctx context.Context, t *metadata.Topic, from string, limit int,
) (_ []Info, next string, _ error) {
	if err := CheckAvailable(t); err != nil {
		return nil, "", err
	}
	if ok, err := s.hasTable(ctx, t); !ok {
		return nil, "", err
	}
	var page []described
	err := s.commit(ctx, t, func(table *Table) error {
		size := 0
		table.schedules.Ascend(from, func(name string, s *schedule) bool {
			info := table.describe(s)
			size += info.Bytes()
			if len(page) > 0 && (len(page) >= min(limit, MaxListed) || size > MaxListedBytes) {
				next = name
				return false
			}
			page = append(page, info)
			return true
		})
		return nil
	})
	if err != nil {
		return nil, "", err
	}
	list := make([]Info, len(page))
	for i, d := range page {
		list[i] = d.Info
		if err := cmp.Or(d.pause.err(), s.checkAuthor(t, d.access)); err != nil && d.NextMs != 0 {
			list[i].Problem = errcode.ClientMessage(err)
		}
	}
	return list, next, nil
}

// Count returns the number of a topic's schedules that have a next tick.
func (s *Service) Count(ctx context.Context, t *metadata.Topic) (n int, _ error) {
	if ok, err := s.hasTable(ctx, t); !ok {
		return 0, err
	}
	err := s.commit(ctx, t, func(table *Table) error {
		table.schedules.Scan(func(_ string, s *schedule) bool {
			if s.progress.nextMs != 0 {
				n++
			}
			return true
		})
		return nil
	})
	return n, err
}
