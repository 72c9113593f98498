package queue

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// maintain runs the periodic check, and waits for its result.
func (h *harness) maintain() {
	h.s.shards.EachLoaded((*machine).maintain)
	synctest.Wait()
}

func (h *harness) wantFloor(rule string, want int64) {
	h.t.Helper()
	h.maintain()
	h.expect(rule, h.floor.Load(), want)
}

func (h *harness) setRetention(d time.Duration) {
	h.updateTopicImage(func(t *metadata.Topic) { t.Config = &kafkaconfig.TopicConfig{RetentionMs: d.Milliseconds()} })
}

func TestFloorIsTheOldestUnfinishedJobOfAnyGroup(t *testing.T) {
	run(t, Options{}, 5, func(ctx context.Context, h *harness) {
		h.info()
		h.wantFloor("a topic without a queue keeps nothing", math.MaxInt64)
		h.wantPoll(PollRequest{MaxRecords: 3, Visibility: time.Hour}, "0/1 1/1 2/1")
		h.expect("a new queue lowers the floor at once", h.floor.Load(), 0)
		h.ok(h.Ack(ctx, 0, 2))
		h.wantFloor("a claimed job", 1)
		h.ok(h.Nack(ctx, 1, 0, time.Hour))
		h.wantFloor("a job that awaits its retry", 1)
		h.ok(h.Ack(ctx, 1))
		h.wantFloor("an unread record", 3)

		other, err := h.s.Queue(h.rt.ID(), "other")
		h.ok(err)
		h.equal(results(other.Seek(ctx, 2, false)), "[2 true <nil>]")
		h.wantFloor("another group", 2)
		h.equal(results(other.Delete(ctx)), "[true <nil>]")
		h.wantFloor("a deleted group", 3)
		h.equal(results(h.Seek(ctx, Earliest, false)), "[0 true <nil>]")
		h.expect("a seek lowers the floor at once", h.floor.Load(), 0)
	})
}

func TestFloorKeepsAJobThatWaitsForItsKey(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.configure(metadata.QueueOrder, metadata.OrderKey)
		h.publishKeys("a@1s a b")
		h.wantPoll(PollRequest{MaxRecords: 9, Visibility: time.Hour}, "1/1 2/1")
		time.Sleep(2 * time.Second)
		h.wantPoll(upTo(9), "")
		h.wantFloor("the delayed job is now behind a later one", 0)
		h.ok(h.Ack(ctx, 1, 2))
	})
}

func TestDeadLetterIsKeptForTheRetentionTimeAfterItFailed(t *testing.T) {
	run(t, Options{}, 2, func(ctx context.Context, h *harness) {
		h.setRetention(time.Hour)
		h.rejectNext(1)
		time.Sleep(time.Hour)
		h.wantFloor("at the end of that time", 0)
		time.Sleep(time.Millisecond)
		h.wantFloor("after it", 1)
		h.setRetention(-time.Millisecond)
		h.wantFloor("without a limit", 0)
		h.setRetention(time.Hour)
		h.wantFloor("with the limit again", 1)
		h.ok(h.Redrive(ctx, 0, h.reader))
		h.expect("a redrive lowers the floor at once", h.floor.Load(), 0)
	})
}

func TestDeadLetterIsKeptUntilItIsCopied(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.configure(metadata.QueueDeadLetterTopic, "dead")
		h.rejectNext(1)
		time.Sleep(time.Second)
		h.wantFloor("the dead-letter topic is missing", 0)
		s := &simulation{harness: h}
		s.addDeadLetterTopic()
		h.wantFloor("the copy is pending", 0)
		h.ok(h.commit(ctx, func(m *machine) error {
			l, _ := m.groups["g"].dead.Get(0)
			l.Copied = true
			m.groups["g"].putDeadLetter(l)
			return nil
		}))
		h.wantFloor("the copy exists", 1)
	})
}

func TestFloorRisesOnlyAfterTheCommit(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*harness)
		want int64
	}{
		"committed": {func(h *harness) { h.state.Resume() }, 1},
		"lost":      {func(h *harness) { h.state.Resign() }, 0},
		"timed out": {func(*harness) { time.Sleep(time.Minute) }, 0},
		"seek since": {func(h *harness) {
			go func() { _, _, _ = h.Seek(h.t.Context(), 0, false) }()
			synctest.Wait()
			h.state.Resume()
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 1, func(ctx context.Context, h *harness) {
				h.wantPoll(upTo(1), "0/1")
				h.state.Pause()
				go func() { _ = h.Ack(ctx, 0) }()
				synctest.Wait()
				h.wantFloor("the ack is not committed", 0)
				c.end(h)
				synctest.Wait()
				h.equal(h.floor.Load(), c.want)
				h.state.Resume()
				h.state.Lead()
				h.restart()
			})
		})
	}
}

func TestRedriveAndSeekFailOnceTheDeletionIsIssued(t *testing.T) {
	run(t, Options{}, 3, func(ctx context.Context, h *harness) {
		h.rejectNext(3)
		h.deleting.Store(1)
		h.equal(errors.Is(h.Redrive(ctx, 0, h.reader), errRecordGone), true)
		h.ok(h.Redrive(ctx, 1, h.reader))
		h.equal(results(h.RedriveAll(ctx, AllDeadLetters)), "[1 <nil>]")
		h.wantDead("a dead letter that cannot be redriven stays listed", "[0]")
		_, _, err := h.Seek(ctx, 0, false)
		h.equal(errcode.Of(err), errcode.InvalidRequest)
		h.moveCursor(1)
	})
}

func TestKeptRecordsAreReportedWithTheirJobAndLimit(t *testing.T) {
	s := status{keptLimit: 10 << 20}
	s.kept.add(keptRecords{bytes: 1 << 20, partition: 0, from: 5, partitionBytes: 1 << 20})
	s.kept.add(keptRecords{bytes: 7 << 20, partition: 3, from: 42, partitionBytes: 7 << 20})
	if got := s.warnings(0); len(got) != 1 || !strings.Contains(got[0], "keeps 8 MiB") || !strings.Contains(got[0], "3:42") {
		t.Errorf("got %q, want the total and the job of the fullest partition", got)
	}
	s.kept.add(keptRecords{bytes: 8 << 20, partition: 4, partitionBytes: 8 << 20})
	if got := s.warnings(0); len(got) != 2 || !strings.Contains(got[1], "partition 4 uses 80% of the 10 MiB") ||
		!strings.Contains(got[1], kafkaconfig.RetentionJobsBytes) {
		t.Errorf("got %q, want a warning about the limit", got)
	}
	if s.keptLimit = -1; len(s.warnings(0)) != 1 {
		t.Errorf("without a limit, got %q", s.warnings(0))
	}
}
