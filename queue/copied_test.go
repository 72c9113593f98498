package queue

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// loadAsMirrored makes the current Service load the topic as one that a mirror has created.
func (h *harness) loadAsMirrored() {
	h.loadTopicAs(func(t *metadata.Topic) { t.Mirror = &metadata.MirroredTopic{Name: "m"} })
}

// followFrom sends a mirror's request from a node. Only the node "coordinator" leads a shard of the groups topic.
func (h *harness) followFrom(from ids.NodeID, to ids.Offset) []any {
	b := metadata.NewBuilder(h.image)
	b.PutNode(metadata.Node{ID: "coordinator", Broker: 1})
	b.PutNode(metadata.Node{ID: "other", Broker: 2})
	b.ReplaceTopic(nil, &metadata.Topic{
		ID: metadata.GroupsTopicID, Name: "groups", Partitions: []metadata.Partition{{Leader: 1}},
	})
	handler := remoteHandler{s: h.s}
	handler.remote.Image = b.Current
	request := queueSeek{Shard: ids.ShardID{Topic: ids.TopicID{1}}, Group: "g", To: to}
	return results(handler.follow(h.t.Context(), from, request))
}

// follow expects the mirror's request to succeed, and the queue to be at position afterwards.
func (h *harness) follow(to ids.Offset, wantLocal bool, position ids.Offset) {
	h.t.Helper()
	h.expect("the queue is local", h.followFrom("coordinator", to), results(wantLocal, nil))
	h.expect(fmt.Sprint("the position after following to ", to), h.info().Position, position)
}

func TestMirrorMovesAQueueWithinTheRecordsOfItsShard(t *testing.T) {
	run(t, Options{}, 5, func(_ context.Context, h *harness) {
		h.loadAsMirrored()
		h.ok(h.Term().AdvanceStart(1))
		h.follow(ids.NoOffset, false, ids.NoOffset)
		h.equal(h.followFrom("other", 3), results(false, errNotCoordinator))
		h.follow(3, false, 3)
		before := h.stateLogEnd()
		h.follow(3, false, 3)
		h.expect("an idle queue costs no writes", h.stateLogEnd(), before)
		h.follow(9, false, 5)
		h.follow(0, false, 1)
		h.follow(ids.NoOffset, false, ids.NoOffset)
	})
}

func TestMirrorLearnsThatItCannotCreateAQueue(t *testing.T) {
	run(t, Options{Memory: budget.New(1 << 20)}, 1, func(_ context.Context, h *harness) {
		h.loadAsMirrored()
		release := h.leaveMemory(groupBytes / 2)
		h.equal(h.followFrom("coordinator", 1), results(false, errMemoryFull))
		release()
		h.follow(1, false, 1)
	})
}

// Moving it would repeat or skip the jobs of the workers that run here.
func TestMirrorLeavesAQueueAloneThatIsUsedHere(t *testing.T) {
	for name, use := range map[string]func(*harness){
		"polled": func(h *harness) { h.wantPoll(upTo(1), "0/1") },
		"moved":  func(h *harness) { h.moveCursor(0) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 2, func(_ context.Context, h *harness) {
				h.loadAsMirrored()
				h.follow(0, false, 0)
				use(h)
				h.info()
				h.restart()
				h.loadAsMirrored()
				h.follow(2, true, 0)
				h.follow(ids.NoOffset, true, 0)
				before := h.stateLogEnd()
				h.wantPoll(upTo(0), "")
				h.info()
				h.expect("further polls do not write the mark again", h.stateLogEnd(), before)
			})
		})
	}
}

// setMirrorState gives the topic a mirror in the metadata too.
func (h *harness) setMirrorState(state metadata.MirrorState) {
	h.loadAsMirrored()
	h.updateTopicImage(func(t *metadata.Topic) { t.Mirror = &metadata.MirroredTopic{Name: "m", State: state} })
}

func TestCopyTakesNoClaimOrChangeWhileItsTopicIsReadOnly(t *testing.T) {
	run(t, Options{}, 3, func(ctx context.Context, h *harness) {
		h.setMirrorState(metadata.Mirroring)
		h.follow(1, false, 1)
		h.equal(results(h.Seek(ctx, 0, true)), results(1, false, nil))
		for state, want := range map[metadata.MirrorState]errcode.Kind{
			metadata.Mirroring: errcode.PolicyViolation, metadata.MirrorStopping: errcode.NotEnoughReplicas,
		} {
			h.setMirrorState(state)
			_, pollErr := h.Poll(ctx, upTo(1))
			_, _, seekErr := h.Seek(ctx, 0, false)
			_, deleteErr := h.Delete(ctx)
			for i, err := range []error{pollErr, seekErr, deleteErr, h.Ack(ctx, 0)} {
				h.expect(fmt.Sprint("the error of request ", i), errcode.Of(err), want)
			}
		}
		h.expect("the status names the rejected poll", len(h.info().Warnings), 1)
		h.setMirrorState(metadata.MirrorStopped)
		h.expect("the warning has ended", len(h.info().Warnings), 0)
		h.wantPoll(upTo(1), "1/1")
	})
}

func TestQueueThatIsCreatedOnAReadOnlyTopicYieldsToItsSourceUntilThatIsWritable(t *testing.T) {
	for _, c := range []struct {
		version        metadata.MetadataVersion
		created, later metadata.MirrorState
		yields         bool
	}{
		{metadata.MetadataV4, metadata.Mirroring, metadata.Mirroring, true},
		{metadata.MetadataV3, metadata.Mirroring, metadata.Mirroring, false}, // its workers may have moved here
		{metadata.MetadataV4, metadata.Mirroring, metadata.MirrorStopped, false},
	} {
		var denial error
		opts := Options{Admit: func(ids.TopicID, string, string, bool) error { return denial }}
		run(t, opts, 3, func(ctx context.Context, h *harness) {
			b := metadata.NewBuilder(h.image)
			b.SetMetadataVersion(c.version)
			h.image = b.Build(h.image.Version() + 1)
			h.setMirrorState(c.created)
			denial = errors.New("the source may have the queue")
			h.equal(h.Start(ctx, Earliest, 0), denial)
			denial = nil
			h.ok(h.Start(ctx, Earliest, 0))
			h.wantPoll(upTo(1), "0/1")
			h.info()
			h.restart()
			h.setMirrorState(c.later)
			h.follow(ids.NoOffset, true, 0)
			h.follow(2, !c.yields, map[bool]ids.Offset{true: 2}[c.yields])
		})
	}
}

func TestMirrorIgnoresTheQueuesOfOtherTopics(t *testing.T) {
	run(t, Options{}, 2, func(ctx context.Context, h *harness) {
		h.follow(1, true, ids.NoOffset)
		h.equal(results(h.Seek(ctx, 0, true)), results(0, true, nil))
		h.s.EachCopied(func(_ ids.TopicID, group string) { h.t.Errorf("the mirror would delete queue %s", group) })
	})
}

func TestFirstPollOfAMirroredQueueWaitsForItsPosition(t *testing.T) {
	var denial error
	opts := Options{Admit: func(_ ids.TopicID, _, _ string, hasOffset bool) error {
		if denial == nil {
			return nil
		}
		return fmt.Errorf("%w, hasOffset=%t", denial, hasOffset)
	}}
	run(t, opts, 3, func(ctx context.Context, h *harness) {
		h.loadAsMirrored()
		denial = errors.New("outdated")
		h.equal(h.pollOutcome(ctx, upTo(1)), "outdated, hasOffset=false")
		h.follow(1, false, 1)
		h.equal(h.pollOutcome(ctx, upTo(1)), "outdated, hasOffset=true")
		denial = nil
		h.wantPoll(upTo(1), "1/1")
		denial = errors.New("a queue that is in use must not stop")
		h.wantPoll(upTo(1), "2/1")
	})
	denial = errors.New("a topic without a mirror has no position to wait for")
	run(t, opts, 1, func(_ context.Context, h *harness) { h.wantPoll(upTo(1), "0/1") })
}

func TestQueueThatTheSourceHasDeletedStaysDeletedUntilItReturns(t *testing.T) {
	run(t, Options{}, 2, func(_ context.Context, h *harness) {
		h.loadAsMirrored()
		h.follow(ids.NoOffset, false, ids.NoOffset)
		h.expect("the source may have the queue on other partitions", h.info().Retired, false)
		h.follow(2, false, 2)
		h.follow(ids.NoOffset, false, ids.NoOffset)
		h.expect("the next poll on the source would create the queue", h.info().Retired, false)
		h.follow(2, false, 2)
		h.follow(RetiredPosition, false, ids.NoOffset)
		h.wantRetired("a worker would repeat the finished jobs")
		h.follow(1, false, 1)
		h.wantPoll(upTo(9), "1/1")
	})
}
