package queue

import (
	"context"
	goruntime "runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func liveHeapBytes() int64 {
	var stats goruntime.MemStats
	goruntime.GC()
	goruntime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestFinishedJobsFreeTheirMemory(t *testing.T) {
	testutil.SlowWithRace(t)
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		const jobs = 100_000
		var retained int64
		h.ok(h.commit(ctx, func(m *machine) error {
			g, before := m.addGroup("g"), liveHeapBytes()
			defer m.removeGroup(g)
			for o := range ids.Offset(jobs) {
				g.setState(g.ensureJob(o), ready)
				g.setDead(DeadLetter{Offset: o})
			}
			for o := range ids.Offset(jobs - 1) {
				g.removeJob(g.jobs[o])
				g.removeDead(o)
			}
			retained = liveHeapBytes() - before
			return nil
		}))
		if retained > 512<<10 {
			h.t.Errorf("a group with one job and one dead letter retains %d bytes", retained)
		}
	})
}

func TestDeadLettersOfDeletedRecordsAreDiscardedOnlyWhenMemoryIsLow(t *testing.T) {
	memory := budget.New(1 << 20)
	run(t, Options{Memory: memory}, 3, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(3), "0/1 1/1 2/1")
		h.ok(h.DeadLetter(ctx, 0, 0, 0), h.DeadLetter(ctx, 1, 0, 0), h.DeadLetter(ctx, 2, 0, 0), h.Term().AdvanceStart(2))
		h.s.shards.EachLoaded((*machine).maintain)
		h.equal(results(h.deadOffsets(0, 100)), "[[0 1 2] <nil>]")
		rest := memory.Available()
		memory.Charge(rest)
		defer memory.Release(rest)
		h.s.shards.EachLoaded((*machine).maintain)
		h.equal(results(h.deadOffsets(0, 100)), "[[2] <nil>]")
	})
}

// redrivenStates puts job 1 of an ordered queue into each state that follows a redrive. Job 0 is finished, and
// job 2 was delivered with the same key.
var redrivenStates = map[string]func(*harness){
	"waiting": func(*harness) {},
	"blocked": func(h *harness) { h.wantPoll(upTo(9), "") },
	"claimed": func(h *harness) {
		h.ok(h.Ack(h.t.Context(), 2))
		h.wantPoll(upTo(9), "1/1")
	},
}

func runRedriven(t *testing.T, test func(context.Context, *harness)) {
	for name, enter := range redrivenStates {
		t.Run(name, func(t *testing.T) {
			runOrdered(t, Options{}, "b a a", func(ctx context.Context, h *harness) {
				h.wantPoll(upTo(9), "0/1 1/1")
				h.ok(h.Ack(ctx, 0), h.DeadLetter(ctx, 1, 1, 0))
				h.wantPoll(upTo(9), "2/1")
				h.equal(results(h.RedriveAll(ctx, AllDeadLetters)), "[1 <nil>]")
				enter(h)
				test(ctx, h)
			})
		})
	}
}

// A mirror copies the position, so a redrive would otherwise make the standby repeat every later job.
func TestRedriveDoesNotMoveThePositionBack(t *testing.T) {
	runRedriven(t, func(ctx context.Context, h *harness) {
		h.ok(h.Ack(ctx, 2))
		h.equal(results(h.info().Position, h.info().Lag), "[3 1]")
	})
}

func TestPositionStopsAtAnUnfinishedJobInAnyState(t *testing.T) {
	runOrdered(t, Options{}, "a@1s a a b@1h", func(ctx context.Context, h *harness) {
		h.wantPoll(PollRequest{MaxRecords: 9, Visibility: time.Hour}, "1/1")
		h.equal(h.info().Position, 0) // waiting
		time.Sleep(time.Second)
		h.wantPoll(upTo(9), "")
		h.equal(h.info().Position, 0) // blocked
		h.wantCancel(Cancelled, 0)
		h.equal(h.info().Position, 1) // claimed
	})
}

// A redriven job has left the list of dead letters, so a seek past it would make it vanish.
func TestSeekPastARedrivenJobListsItAgain(t *testing.T) {
	runRedriven(t, func(ctx context.Context, h *harness) {
		h.moveCursor(3)
		letters, err := h.DeadLetters(ctx, 0, 9)
		h.equal(results(len(letters), err), "[1 <nil>]")
		h.equal(results(letters[0].Offset, letters[0].Reason, h.info().Lag), results(1, SkippedBySeek, 0))
	})
	runRedriven(t, func(_ context.Context, h *harness) {
		h.moveCursor(1)
		h.equal(h.info().DeadLetters, 0)
		time.Sleep(time.Second) // an ordered queue waits for the claims that the seek has dropped
		h.wantPoll(upTo(9), "1/1")
	})
}

func TestSeekPastOtherJobsMakesNoDeadLetters(t *testing.T) {
	runOrdered(t, Options{}, "a a b@1h", func(_ context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.moveCursor(3)
		time.Sleep(time.Second)
		h.equal(h.info(), Info{Position: 3, HighWatermark: 3})
	})
}

func TestLateAckOfOneReadyJobLeavesTheOthersReady(t *testing.T) {
	for acked, want := range []string{"1/2 2/2", "0/2 2/2", "0/2 1/2"} {
		run(t, Options{}, 3, func(ctx context.Context, h *harness) {
			h.wantPoll(upTo(9), "0/1 1/1 2/1")
			time.Sleep(time.Second)
			h.ok(h.Ack(ctx, ids.Offset(acked)))
			h.wantPoll(upTo(9), want)
		})
	}
}

func TestOnlyChangeOfAClaimAfterAnAnnouncedHandoverIsCarriedOver(t *testing.T) {
	announced := func(test func(context.Context, *harness)) {
		run(t, Options{}, 1, func(ctx context.Context, h *harness) {
			h.wantPoll(upTo(1), "0/1")
			h.announceHandover()
			test(ctx, h)
		})
	}
	announced(func(ctx context.Context, h *harness) {
		h.equal(results(h.Extend(ctx, 0, 1, 9*time.Second)), "[9s <nil>]")
		h.restart()
		h.wantAfter(9*time.Second, "0/1")
	})
	announced(func(ctx context.Context, h *harness) {
		h.ok(h.Nack(ctx, 0, 1, 0))
		h.restart()
		h.wantPoll(upTo(1), "0/2")
	})
}

// copyTo gives all queues a dead-letter topic, whose appends call publish.
func copyTo(publish func()) Options {
	topic := &metadata.Topic{
		ID: ids.TopicID{2}, Partitions: make([]metadata.Partition, 1),
		Config: &kafkaconfig.TopicConfig{MaxMessageBytes: 1 << 20},
	}
	return Options{
		DeadLetterTarget: func(*metadata.Image, *metadata.Topic, string) (metadata.DeadLetterTarget, error) {
			return metadata.DeadLetterTarget{Topic: topic}, nil
		},
		Publish: func(context.Context, Copy) error {
			publish()
			return nil
		},
	}
}

// Any record that remains would create the group again at offset 0, once compaction has removed its tombstone.
func TestDeletedGroupLeavesNoStateRecords(t *testing.T) {
	runOrdered(t, copyTo(func() {}), "trimmed dead a a b@1h", func(ctx context.Context, h *harness) {
		h.loadTopicAs(func(t *metadata.Topic) { t.Mirror = &metadata.MirroredTopic{Name: "m"} })
		defer h.startService()()
		h.User, h.ReadsKafkaGroup = "ann", true
		h.wantPoll(upTo(9), "0/1 1/1 2/1")
		h.ok(h.report(AckReject, 1, 1, "failed"), h.Term().AdvanceStart(1))
		h.publish(2)
		h.wantCancel(Cancelled, 6)
		h.announceHandover()
		synctest.Wait()
		h.equal(len(h.liveRecordTypes()), int(firstUnknownRecord-cursorRecord)-1) // all but deletionRecord
		h.equal(results(h.Delete(ctx)), "[true <nil>]")
		h.equal(h.liveRecordTypes(), "[]")
	})
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "")
		h.equal(results(h.Delete(ctx)), "[true <nil>]")
		h.equal(h.liveRecordTypes(), "[]")
	})
}
