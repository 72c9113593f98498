package queue

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
)

func (h *harness) wantRetired(rule string) {
	h.t.Helper()
	ctx := h.t.Context()
	h.expect(rule, results(h.Poll(ctx, upTo(1))), results([]Record(nil), ErrDeleted))
	_, err := h.NewPoller(ctx, PollRequest{MustExist: true})
	h.expect(rule+", for a share consumer", err, ErrNoGroup)
	h.expect(rule+", for an added partition", h.Start(ctx, Earliest, 0), ErrDeleted)
	h.expect(rule+", for a cancellation", results(h.Cancel(ctx, 0)), results("", ErrDeleted))
}

func TestRetiredQueueStaysDeletedForSevenDays(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.Ack(ctx, 0))
		h.equal(results(h.Retire(ctx)), "[true <nil>]")
		h.wantRetired("on the same leader")
		h.equal(results(h.Delete(ctx)), "[false <nil>]")
		time.Sleep(deletionLifetime - time.Millisecond)
		h.restart()
		h.wantRetired("on the next leader")
		h.equal(h.liveRecordTypes(), []recordType{deletionRecord})
		time.Sleep(time.Millisecond)
		h.maintain()
		h.equal(h.liveRecordTypes(), "[]")
		h.wantPoll(upTo(9), "0/1")
	})
}

func TestRetiredSQSQueueStaysDeletedAsLongAsItHasItsSettings(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.configure(metadata.SQSKey, "OwnsTopic=true")
		h.equal(results(h.Retire(ctx)), "[false <nil>]")
		time.Sleep(deletionLifetime)
		h.maintain()
		h.wantRetired("after seven days")
		h.configure(metadata.SQSKey, "")
		h.maintain()
		h.equal(h.liveRecordTypes(), "[]")
	})
}

func TestInterruptedDeletionOfAnSQSQueueIsCompleted(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.configure(metadata.SQSKey, "OwnsTopic=true")
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.commit(ctx, func(m *machine) error {
			m.putDeletion(h.name, Deletion{UnixMs: m.s.nowMs()})
			return nil
		}))
		time.Sleep(deletionLifetime)
		h.maintain()
		h.equal(h.liveRecordTypes(), []recordType{deletionRecord})
	})
}

func TestRetiredQueueIsCreatedOnlyOnPurpose(t *testing.T) {
	for name, create := range map[string]func(context.Context, *harness){
		"seek":   func(ctx context.Context, h *harness) { h.equal(results(h.Seek(ctx, 1, false)), "[1 true <nil>]") },
		"create": func(ctx context.Context, h *harness) { h.equal(results(h.Seek(ctx, 1, true)), "[1 true <nil>]") },
		"new member": func(ctx context.Context, h *harness) {
			h.expect("an old member", h.Start(ctx, 1, time.Now().UnixMilli()-1), ErrDeleted)
			h.ok(h.Start(ctx, 1, time.Now().UnixMilli()))
		},
		"member of a group that was empty": func(ctx context.Context, h *harness) {
			h.equal(results(h.retire(ctx, true)), "[false <nil>]")
			h.wantRetired("after a deletion through Kafka")
			h.ok(h.Start(ctx, 1, 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 2, func(ctx context.Context, h *harness) {
				h.expect("a shard without the group gets a marker too", results(h.Retire(ctx)), "[false <nil>]")
				h.wantRetired("before")
				create(ctx, h)
				h.restart()
				h.wantPoll(upTo(9), "1/1")
			})
		})
	}
}

func TestInterruptedDeletionRepeatsNoJob(t *testing.T) {
	run(t, Options{}, 2, func(ctx context.Context, h *harness) {
		h.moveCursor(2)
		h.ok(h.commit(ctx, func(m *machine) error {
			m.putDeletion("g", Deletion{UnixMs: m.s.nowMs()})
			m.groups["g"].seek(0)
			return nil
		}))
		h.restart()
		h.wantRetired("the rewound group remains")
		h.equal(results(h.Seek(ctx, Latest, true)), "[2 true <nil>]")
		h.wantPoll(upTo(9), "")
	})
}

func TestNewMarkerReplacesTheOldestAtTheLimit(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		for i := range maxDeletionsPerShard + 1 {
			q := h.Queue
			q.name = fmt.Sprint(i)
			h.equal(results(q.Retire(ctx)), "[false <nil>]")
			time.Sleep(time.Millisecond)
		}
		h.ok(h.commit(ctx, func(m *machine) error {
			h.equal(results(len(m.deletions), m.checkNotDeleted("0", 0), m.checkNotDeleted("1", 0)),
				results(maxDeletionsPerShard, nil, ErrDeleted))
			return nil
		}))
	})
}
