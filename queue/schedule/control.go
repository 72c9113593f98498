package schedule

import (
	"cmp"
	"context"
	"net/http"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// Action is what Service.Control does. Its values are part of the protocols.
type Action string

// The actions.
const (
	// Pause stops the ticks until Resume. Setting the schedule does not end it.
	Pause Action = "pause"
	// Resume continues at the first time after now, and counts the missed ones as skipped. A single tick that was missed
	// is written at once.
	Resume Action = "resume"
	// Run writes an additional tick that is due now, even during a pause. Unlike the others, it is not idempotent.
	Run Action = "run"
)

// Controlled is the result of an Action. It has nothing of the definition, which the caller may be unable to read.
type Controlled struct {
	// TickMs is the due time of the tick that Run has written. Otherwise it is Info.NextMs.
	TickMs int64
	// These are the position of the tick that Run has written.
	Partition int32
	Offset    ids.Offset
}

// Check fails unless a is an action, and all nodes support it.
func (a Action) Check(image *metadata.Image) error {
	if a != Pause && a != Resume && a != Run {
		return invalidf("the action must be pause, resume or run")
	}
	return image.MetadataVersion().Require(metadata.MetadataV4, "pausing, resuming or running a schedule")
}

// Control applies an action to a schedule, and returns after the commit. No tick follows a Pause, except by Run. It
// fails with ErrNotFound. The caller must authorize the request as a write by principal.
func (s *Service) Control(
	ctx context.Context, t *metadata.Topic, name string, a Action, principal string,
) (out Controlled, _ error) {
	if err := cmp.Or(a.Check(s.opts.Image()), CheckAvailable(t), t.CheckWritable(), CheckName(name)); err != nil {
		return out, err
	}
	if ok, err := s.hasTable(ctx, t); !ok {
		return out, cmp.Or[error](err, ErrNotFound)
	}
	if a == Run {
		return s.runNow(ctx, t, name, principal)
	}
	isRepeat := func(old *schedule) bool { return old.def.pause.isManual() == (a == Pause) }
	err := s.change(ctx, t, name, isRepeat, func(table *Table, old *schedule) (err error) {
		if old == nil {
			return ErrNotFound
		}
		if !isRepeat(old) {
			err = table.togglePause(old)
		}
		out.TickMs = old.dueMs()
		return err
	})
	return out, err
}

func (t *Table) togglePause(s *schedule) error {
	d, p := *s.def, s.progress
	d.pause ^= pausedManually
	nowMs, dueMs := t.s.nowMs(), s.dueMs()
	hasMissed := dueMs != 0 && dueMs <= nowMs
	if d.pause.isManual() || !hasMissed || d.Timing.isSingle() {
		t.putDefinition(s, &d)
		t.setProblem(s, "")
		t.setTimer(s)
		return nil
	}
	series, err := t.timings.compile(d.Timing)
	if err != nil {
		return err
	}
	nextMs, skipped := series.after(dueMs, nowMs)
	p.nextMs, p.skipped = nextMs, p.skipped+1+skipped
	// Both records are in one batch, or a crash could resume the schedule with a missed tick.
	t.putDefinition(s, &d)
	t.putNextTick(s, p)
	return nil
}

func (s *Service) runNow(ctx context.Context, t *metadata.Topic, name, principal string) (out Controlled, _ error) {
	var def *stored
	err := s.commit(ctx, t, func(table *Table) error {
		found, ok := table.schedules.Get(name)
		if !ok {
			return ErrNotFound
		}
		def, out.TickMs = found.def, s.nowMs()
		// A worker would take a tick with the time of a regular one for its repeat.
		for out.TickMs == found.progress.nextMs || out.TickMs == found.progress.lastMs {
			out.TickMs--
		}
		return nil
	})
	if err != nil {
		return out, err
	}
	// The caller may not have seen the record, so it must not be one of an author who has lost access.
	if err := cmp.Or(def.pause.err(), s.checkAuthor(t, def.author.Access)); err != nil {
		return out, err
	}
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	def.appendTick(b, out.TickMs, recordbatch.RecordHeader{Key: []byte(ManualHeader), Value: []byte("true")})
	out.Partition = s.partitionOf(t, &def.Definition)
	w := Write{Shard: t.Shard(out.Partition), Principal: principal, PayloadBytes: def.payloadBytes()}
	if w.Batch, err = b.Build(); err != nil {
		return out, err
	}
	written, err := s.leaderOf(out.Partition).Write(ctx, w)
	out.Offset = written.Offset
	if err != nil && errcode.Of(err).HTTP().Status >= http.StatusInternalServerError {
		// The error may be about another partition's leader. No router or client must repeat the request because of it.
		err = errcode.Newf(errcode.Unacknowledged, "the tick may have been written to partition %d: %s",
			out.Partition, errcode.ClientMessage(err))
	}
	return out, err
}
