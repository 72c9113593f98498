package schedule_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// readPages returns the pages that follow since, with one entry each, and the checkpoint after them.
func (h *harness) readPages(since schedule.Checkpoint) (pages [][]byte, _ schedule.Checkpoint) {
	return h.readPagesWith(since, true)
}

func (h *harness) readPagesWith(since schedule.Checkpoint, pauses bool) (pages [][]byte, _ schedule.Checkpoint) {
	for {
		encoded, err := h.s.ReadPage(h.ctx, schedule.PageQuery{Topic: h.topic.ID, Since: since, MaxBytes: 1, Pauses: pauses})
		h.ok(err)
		page, err := schedule.DecodePage(encoded)
		h.ok(err)
		if pages, since = append(pages, encoded), page.Next; page.Complete {
			return pages, since
		}
	}
}

func (h *harness) setMirror(m metadata.MirroredTopic) {
	h.changeTopic(func(t *metadata.Topic) { t.Mirror = &m })
}

// becomeStandby restarts without schedules, as a copy of the topic that it was.
func (h *harness) becomeStandby() {
	h.stop()
	h.state = projectiontest.NewLog()
	h.setMirror(metadata.MirroredTopic{SourceID: h.topic.ID})
	h.start()
}

func (h *harness) applyPage(page []byte) (schedule.Checkpoint, error) {
	return h.s.ApplyPage(h.ctx, schedule.PageUpdate{Topic: h.topic.ID, Page: page})
}

// expectAfter applies pages, and checks the names of the schedules.
func (h *harness) expectAfter(pages [][]byte, want ...string) (checkpoint schedule.Checkpoint) {
	h.t.Helper()
	for _, page := range pages {
		var err error
		checkpoint, err = h.applyPage(page)
		h.ok(err)
	}
	var names []string
	for _, info := range h.list() {
		names = append(names, info.Definition.Name)
	}
	h.equal("schedules", names, want)
	return checkpoint
}

func TestCopyDeletesUnlistedSchedulesOnlyWhenItIsComplete(t *testing.T) {
	run(t, func(h *harness) {
		for _, name := range []string{"a", "b", "c"} {
			h.put(name, every(time.Hour))
		}
		first, checkpoint := h.readPages(schedule.Checkpoint{})
		_, err := h.s.Delete(h.ctx, h.topic, "a")
		h.ok(err)
		deletion, _ := h.readPages(checkpoint)
		h.restartAfter(0)
		second, _ := h.readPages(checkpoint) // of a journal that is gone
		h.equal("pages", fmt.Sprint(len(first), len(deletion), len(second)), "3 1 2")

		h.becomeStandby()
		h.equal("checkpoint after a gap", h.expectAfter(first[1:]), schedule.Checkpoint{})
		h.equal("checkpoint", h.expectAfter(first, "a", "b", "c"), checkpoint)
		h.expectAfter(deletion, "b", "c")
		h.expectAfter(first, "a", "b", "c")
		h.expectAfter(second[:1], "a", "b", "c")
		h.expectAfter(second[1:], "b", "c")
		h.advance(2 * time.Hour)
		h.wantTicks("")
	})
}

func TestPageAppliesOnlyToARunningCopyOfItsTopic(t *testing.T) {
	run(t, func(h *harness) {
		none, _ := h.readPages(schedule.Checkpoint{})
		h.put("a", every(time.Hour))
		pages, _ := h.readPages(schedule.Checkpoint{})
		h.becomeStandby()
		h.expectAfter(pages, "a")

		h.setMirror(metadata.MirroredTopic{SourceID: ids.TopicID{2}})
		_, err := h.applyPage(none[0])
		h.wantError(err, errcode.InvalidRequest, "created the topic again")
		h.setMirror(metadata.MirroredTopic{SourceID: h.topic.ID, State: metadata.MirrorStopping})
		_, err = h.applyPage(none[0])
		h.wantError(err, errcode.InvalidRequest, "no mirror is copying")
		h.expectAfter(nil, "a")
	})
}

func TestCopiedTickIsWrittenAgainOnlyIfItNeverArrives(t *testing.T) {
	for steps, want := range map[string]int{
		"tick page stop":      0,
		"page tick stop":      0,
		"page tick idle stop": 0,
		"page idle tick stop": 0,
		"page stop":           1,
		"page stop other":     1,
	} {
		t.Run(steps, func(t *testing.T) {
			run(t, func(h *harness) {
				h.put("a", every(time.Minute))
				h.advance(time.Minute)
				pages, checkpoint := h.readPages(schedule.Checkpoint{})
				idle, _ := h.readPages(checkpoint)
				h.stop()
				h.stream = projectiontest.NewLog()
				h.becomeStandby()
				for step := range strings.FieldsSeq(steps) {
					switch step {
					case "page":
						h.expectAfter(pages, "a")
					case "idle":
						h.expectAfter(idle, "a")
					case "tick":
						h.produce(recordbatch.BuilderOptions{}, "a", time.Minute)
					case "other":
						h.produce(recordbatch.BuilderOptions{}, "other", time.Minute)
					case "stop":
						h.stop()
						h.setMirror(metadata.MirroredTopic{State: metadata.MirrorStopped})
					}
				}
				h.restartAfter(time.Second)
				h.equal("ticks written here", len(h.ticks()), want)
			})
		})
	}
}

// setMirrorOfTwo is like setMirror for two partitions. The second one has stopped at its end.
func (h *harness) setMirrorOfTwo(state metadata.MirrorState) {
	stop := h.second.Term().Bounds().End
	h.changeTopic(func(t *metadata.Topic) {
		withSecondPartition(t)
		t.Mirror = &metadata.MirroredTopic{SourceID: t.ID, State: state, Shards: []metadata.MirroredShard{{}, {Stop: stop}}}
	})
}

func TestCopiedKeyedTickIsWrittenAgainOnlyIfItNeverArrives(t *testing.T) {
	// The page was read after the first of three ticks.
	for arrived, want := range []string{"b@1m0s+2m1s", "b@2m0s+1m1s", "b@3m0s+1s", ""} {
		runWithTwo(t, func(h, second *harness) {
			h.put("b", every(time.Minute))
			h.advance(time.Minute)
			pages, _ := h.readPages(schedule.Checkpoint{})
			h.advance(2 * time.Minute)
			h.becomeStandby()
			h.setMirrorOfTwo(0)
			h.expectAfter(pages, "b")
			h.stop()
			second.stream, second.epochs = h.prefix(second.stream, arrived), map[ids.Offset]ids.LeaderEpoch{0: 7, 1: 7, 2: 7}
			h.setMirrorOfTwo(metadata.MirrorStopped)
			second.produce(recordbatch.BuilderOptions{}, "other", 0) // takes the offset of a tick that has not arrived
			h.restartAfter(time.Second)
			h.equal("ticks written here", strings.Join(second.ticks()[arrived:], " "), want)
		})
	}
}

func TestCopyOfAScheduleWhosePartitionIsMissingTicksElsewhere(t *testing.T) {
	runWithTwo(t, func(h, _ *harness) {
		h.put("b", every(time.Minute))
		pages, _ := h.readPages(schedule.Checkpoint{})
		h.becomeStandby() // with one partition
		h.expectAfter(pages, "b")
		h.promote()
		h.advance(time.Minute)
		h.wantTicks("b@1m0s")
	})
}

func TestManualPauseReachesTheCopy(t *testing.T) {
	for _, version := range []metadata.MetadataVersion{metadata.MetadataV3, metadata.MetadataV4} {
		runWithTwo(t, func(h, _ *harness) {
			h.put("a", every(time.Minute))
			h.put("b", every(time.Minute))
			h.advance(time.Minute)
			before, checkpoint := h.readPagesWith(schedule.Checkpoint{}, version == metadata.MetadataV4)
			h.control("a", schedule.Pause)
			after, _ := h.readPagesWith(checkpoint, version == metadata.MetadataV4)
			h.version = version
			h.becomeStandby()
			h.expectAfter(append(before, after...), "a", "b")
			h.setMirror(metadata.MirroredTopic{State: metadata.MirrorStopped})
			h.advance(time.Minute)
			h.equal("ticks of a", strings.Count(strings.Join(h.ticks(), " "), "a@"), 1)
		})
	}
}

func TestCopyAtVersion3RejectsKeysAndTheirProgress(t *testing.T) {
	runWithTwo(t, func(h, _ *harness) {
		h.put("b", every(time.Minute))
		_, checkpoint := h.readPages(schedule.Checkpoint{})
		h.advance(time.Minute)
		progress, checkpoint := h.readPages(checkpoint)
		h.put("a", every(time.Minute))
		keyed, _ := h.readPages(checkpoint)
		h.version = metadata.MetadataV3
		h.becomeStandby()
		for _, page := range [][]byte{progress[0], keyed[0]} {
			_, err := h.applyPage(page)
			h.wantVersionError(err)
		}
	})
}
