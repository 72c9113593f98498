package queue

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// standby is a copy of a harness's queue. It shares the source's records.
type standby struct {
	*harness
	source     *harness
	checkpoint Checkpoint
	stop       ids.Offset
}

// newStandby returns an empty copy with the source's current settings.
func (h *harness) newStandby(opts Options) *standby {
	c := &harness{t: h.t, opts: opts, stream: h.stream, state: projectiontest.NewLog(), reader: h.reader, image: h.image}
	c.opts.Image, c.opts.Visibility = func() *metadata.Image { return c.image }, time.Second
	c.Queue = c.open(c.state)
	c.loadAsMirrored()
	h.t.Cleanup(func() { c.s.opts.Host.Close(context.Background()) })
	return &standby{harness: c, source: h, stop: ids.NoOffset}
}

func (s *standby) reload() {
	s.restart()
	s.loadAsMirrored()
}

func (s *standby) nextPage(limit int) (PageUpdate, *Page) {
	s.t.Helper()
	encoded, err := s.source.readPage(s.t.Context(), s.checkpoint, limit)
	s.ok(err)
	page, err := DecodePage(encoded)
	s.ok(err)
	return PageUpdate{Page: encoded, Stop: s.stop}, page
}

// copyPage copies one page, and reports whether the copy is up to date.
func (s *standby) copyPage(limit int) (_ *Page, complete bool) {
	s.t.Helper()
	u, page := s.nextPage(limit)
	res, err := s.applyPage(s.t.Context(), u)
	s.ok(err)
	s.checkpoint = res.Checkpoint
	return page, res.Local || page.Complete && res.Checkpoint == page.Next
}

// catchUp returns the number of entries that it has copied.
func (s *standby) catchUp(limit int) (entries int) {
	s.t.Helper()
	for {
		page, complete := s.copyPage(limit)
		if entries += len(page.entries); complete {
			return entries
		}
	}
}

// copiedState returns the cursor, and what a mirror copies of each offset.
func (h *harness) copiedState() (cursor ids.Offset, entries []pageEntry) {
	h.ok(h.commit(h.t.Context(), func(m *machine) error {
		if g := m.groups["g"]; g != nil {
			cursor = g.next
			for _, offset := range g.offsetsWithState(offsetRange{0, endOfOffsets}, math.MaxInt) {
				entries = append(entries, g.entryAt(offset))
			}
		}
		return nil
	}))
	return cursor, entries
}

// finishedOffsets returns the offsets that will not run, and are no dead letters either.
func (h *harness) finishedOffsets() map[ids.Offset]bool {
	cursor, entries := h.copiedState()
	finished := map[ids.Offset]bool{}
	for offset := range cursor {
		finished[offset] = true
	}
	for _, e := range entries {
		if delete(finished, e.offset); e.has(hasCancellation) {
			finished[e.offset] = true
		}
	}
	return finished
}

func TestCopyRunsOnlyUnfinishedJobsAtTheirTimes(t *testing.T) {
	run(t, Options{MaxAttempts: 2}, 0, func(ctx context.Context, h *harness) {
		h.publishKeys("delayed@1h acked claimed retried dead cancelled unread cancelled")
		h.wantPoll(upTo(4), "1/1 2/1 3/1 4/1")
		h.ok(h.Ack(ctx, 1), h.Nack(ctx, 2, 0, 0), h.Nack(ctx, 3, 0, time.Minute), h.DeadLetter(ctx, 4, 0, 0))
		h.wantPoll(upTo(1), "2/2") // its last attempt
		h.wantCancel(Cancelled, 5, 7)
		s := h.newStandby(Options{MaxAttempts: 1})
		s.catchUp(2)
		s.reload()
		s.wantDead("dead letters are listed", "[4]")
		s.wantPoll(upTo(10), "2/1 6/1")
		s.ok(s.Ack(ctx, 2, 6), s.Redrive(ctx, 4, s.reader))
		s.wantPoll(upTo(10), "4/1")
		s.ok(s.Ack(ctx, 4))
		s.s.opts.MaxWait = time.Hour
		s.wantAfter(time.Minute, "3/1")
		s.ok(s.Ack(ctx, 3))
		s.wantAfter(59*time.Minute, "0/1")
	})
}

func TestCopyOfAnOrderedQueueKeepsTheOrderOfEachKey(t *testing.T) {
	runOrdered(t, Options{}, "a b c a b c", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(10), "0/1 1/1 2/1")
		s := h.newStandby(Options{MaxAttempts: 1})
		s.catchUp(100)
		h.ok(h.Nack(ctx, 0, 0, 10*time.Second), h.Ack(ctx, 2))
		h.wantPoll(upTo(10), "5/1")
		s.catchUp(1)
		s.reload()
		s.wantPoll(upTo(10), "1/2 5/2")
		s.ok(s.Ack(ctx, 1, 5))
		s.wantPoll(upTo(10), "4/1")
		s.ok(s.Ack(ctx, 4))
		s.wantAfter(10*time.Second, "0/2")
		s.ok(s.Ack(ctx, 0))
		s.wantPoll(upTo(10), "3/1")
	})
}

func TestCopyTransfersAndWritesOnlyChanges(t *testing.T) {
	testutil.SlowWithRace(t)
	const reminders = 5000
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.schedule(slices.Repeat([]string{in(time.Hour)}, reminders)...)
		h.wantPoll(upTo(1), "")
		s, other := h.newStandby(Options{}), h.newStandby(Options{})
		s.expect("the first copy", results(s.catchUp(1000), other.catchUp(1000)), results(reminders, reminders))

		before := s.stateLogEnd()
		time.Sleep(time.Minute)
		s.expect("an idle queue", results(s.catchUp(1000), other.catchUp(1000), s.stateLogEnd()), results(0, 0, before))

		h.wantCancel(Cancelled, 77)
		h.publish(1)
		h.wantPoll(upTo(1), "5000/1")
		h.ok(h.Ack(ctx, reminders))
		if n := s.catchUp(1000) + s.catchUp(1000) + other.catchUp(1000); n > 4 {
			t.Errorf("two changes have cost %d entries", n)
		}
		s.equal(s.info().Lag, reminders-1)

		before = s.stateLogEnd()
		h.restart()
		s.expect("a new leader sends everything, but nothing is written again",
			results(s.catchUp(1000), s.stateLogEnd()), results(reminders-1, before))
	})
}

func TestJournalThatNoMirrorReadsIsDropped(t *testing.T) {
	const jobs = 2 * minJournalEntries
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.schedule(slices.Repeat([]string{in(time.Hour)}, jobs)...)
		h.wantPoll(upTo(1), "")
		s := h.newStandby(Options{})
		s.catchUp(jobs)
		for offset := range ids.Offset(jobs - 1) {
			h.wantCancel(Cancelled, offset)
		}
		h.ok(h.commit(ctx, func(m *machine) error {
			h.equal(m.groups["g"].journal.id == 0, true)
			return nil
		}))
		s.catchUp(jobs)
		s.equal(s.info().Lag, 1)
	})
}

func TestCopyWaitsForTheRecordsThatAPageNames(t *testing.T) {
	for name, change := range map[string]func(*harness){
		"cursor":       func(h *harness) { h.moveCursor(3) },
		"cancellation": func(h *harness) { h.wantCancel(Cancelled, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 3, func(ctx context.Context, h *harness) {
				h.moveCursor(0)
				change(h)
				s := h.newStandby(Options{})
				s.stream = projectiontest.NewLog()
				s.publish(2)
				u, _ := s.nextPage(10)
				_, err := s.applyPage(ctx, u)
				s.equal(results(err, s.info().Position), results(errRecordsMissing, 0))
				s.publish(1)
				s.catchUp(10)
				s.equal(s.info().Lag, h.info().Lag)
			})
		})
	}
}

// After a promotion, the offsets from the stop on belong to other jobs.
func TestCopyIgnoresTheOffsetsAfterItsStop(t *testing.T) {
	run(t, Options{}, 5, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(4), "0/1 1/1 2/1 3/1")
		h.ok(h.Ack(ctx, 0, 2), h.DeadLetter(ctx, 3, 0, 0))
		h.wantCancel(Cancelled, 4)
		s := h.newStandby(Options{})
		s.stop = 2
		s.catchUp(10)
		s.wantDead("the dead letter is that of another record", "[]")
		s.wantPoll(upTo(10), "1/1 2/1 3/1 4/1")
	})
}

func TestCopyThatIsUsedHereIsNotOverwritten(t *testing.T) {
	for name, use := range map[string]func(context.Context, *standby){
		"poll":    func(_ context.Context, s *standby) { s.wantPoll(upTo(1), "1/1") },
		"cancel":  func(ctx context.Context, s *standby) { _, err := s.Cancel(ctx, 1); s.ok(err) },
		"redrive": func(ctx context.Context, s *standby) { s.ok(s.Redrive(ctx, 0, s.reader)) },
		"discard": func(ctx context.Context, s *standby) { s.ok(s.Discard(ctx, 0)) },
		"discard all": func(ctx context.Context, s *standby) {
			s.equal(results(s.DiscardAll(ctx, AllDeadLetters)), results(1, nil))
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 3, func(ctx context.Context, h *harness) {
				h.rejectNext(1)
				s := h.newStandby(Options{})
				s.catchUp(10)
				use(ctx, s)
				before := s.snapshot(s.Queue)
				s.reload()
				h.moveCursor(3)
				u, _ := s.nextPage(10)
				s.equal(results(s.applyPage(ctx, u)), results(PageResult{Local: true}, nil))
				s.equal(s.snapshot(s.Queue), before)
			})
		})
	}
}

func TestCopyStaysWithinItsMemory(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.publishKeys(strings.Repeat("a@1h ", 100))
		h.wantPoll(upTo(1), "")
		s := h.newStandby(Options{Memory: budget.New(1 << 20)})
		s.copyPage(1)
		release := s.leaveMemory(1000)
		u, _ := s.nextPage(100)
		_, err := s.applyPage(ctx, u)
		s.equal(results(err, s.info().Lag), results(errCopyTooLarge, 100))
		release()
		s.catchUp(100)
		s.equal(s.info().Waiting, 100)
	})
}

func TestCopiedDeadLettersReachTheDeadLetterTopicOnlyOnce(t *testing.T) {
	for isMirrored, wantUncopied := range map[bool]int{true: 1, false: 2} {
		run(t, Options{}, 2, func(ctx context.Context, h *harness) {
			h.rejectNext(2)
			h.ok(h.commit(ctx, func(m *machine) error {
				m.groups["g"].putDeadLetter(DeadLetter{Copied: true})
				return nil
			}))
			var opts Options
			if topic := newDeadLetterTopic(&opts); isMirrored {
				topic.target.Topic.Mirror = new(metadata.MirroredTopic)
			}
			s := h.newStandby(opts)
			s.catchUp(10)
			s.s.shards.EachLoaded((*machine).maintain)
			s.expect("the source copies its dead letters itself", results(len(s.s.copies), s.info().Uncopied), results(0, 1))
			s.wantPoll(upTo(0), "")
			s.s.shards.EachLoaded((*machine).maintain)
			s.equal(results(len(s.s.copies), s.info().Uncopied), results(1, wantUncopied))
		})
	}
}

// changeRandomly makes one random request. Those that do not fit the state fail, which is harmless.
func (h *harness) changeRandomly(r *rand.Rand, mayRewind bool) {
	ctx, end := h.t.Context(), h.Term().Bounds().End
	offset := ids.Offset(r.Int64N(int64(end)))
	switch n := r.IntN(100); {
	case n < 15:
		h.publishKeys([]string{"a b", "a@3s c", "- b@1m a", "c c"}[r.IntN(4)])
	case n < 40:
		records, err := h.Poll(ctx, PollRequest{MaxRecords: 1 + r.IntN(5), Reader: storedReader{h}})
		h.ok(err)
		for _, record := range records {
			switch r.IntN(5) {
			case 0, 1:
				h.ok(h.Ack(ctx, record.Offset))
			case 2:
				h.ok(h.Nack(ctx, record.Offset, 0, 2*time.Second))
			case 3:
				h.ok(h.DeadLetter(ctx, record.Offset, 0, 0))
			}
		}
	case n < 55:
		_ = h.Ack(ctx, offset)
	case n < 65:
		_, _ = h.Cancel(ctx, offset)
	case n < 78:
		_ = h.Redrive(ctx, offset, h.reader)
	case n < 82:
		_ = h.Discard(ctx, offset)
	case n < 95:
		time.Sleep(700 * time.Millisecond)
	case n < 97:
		h.restart()
	case n < 99 && mayRewind:
		h.moveCursor(offset)
	case mayRewind:
		_, err := h.Delete(ctx)
		h.ok(err)
		h.moveCursor(0)
	}
}

func TestInterruptedCopyLosesNoJobAndConverges(t *testing.T) {
	testutil.SlowWithRace(t)
	for seed := range uint64(24) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			run(t, Options{MaxAttempts: 3}, 1, func(_ context.Context, h *harness) {
				r, mayRewind := rand.New(rand.NewPCG(seed, 0)), seed%4 < 2
				if seed%2 == 0 {
					h.configure(metadata.QueueOrder, metadata.OrderKey)
				}
				h.moveCursor(0)
				s, finishedOnce := h.newStandby(Options{}), map[ids.Offset]bool{}
				for step := range 400 {
					h.changeRandomly(r, mayRewind)
					if !mayRewind {
						clear(finishedOnce)
					}
					for offset := range h.finishedOffsets() {
						finishedOnce[offset] = true
					}
					switch n := r.IntN(100); {
					case n < 40:
						s.copyPage(1 + r.IntN(4))
					case n < 42:
						s.reload()
					case n < 50:
						s.catchUp(1 + r.IntN(20))
						s.expect(fmt.Sprint("the state at step ", step), results(s.copiedState()), results(h.copiedState()))
					}
					for offset := range s.finishedOffsets() {
						if !finishedOnce[offset] {
							t.Fatalf("step %d: the copy has lost job %d", step, offset)
						}
					}
				}
				h.skipReplayCheck()
			})
		})
	}
}
