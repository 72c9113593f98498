package groups

import (
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

func mayReadAll(ids.TopicID) bool { return true }

func (h *harness) shareHeartbeat(id string, epoch int32, want errcode.Kind) int32 {
	h.t.Helper()
	ch := make(chan ConsumerHeartbeatResult, 1)
	h.c.ShareHeartbeat(&ShareHeartbeatRequest{Key: testKey, User: "u", Heartbeat: share.Heartbeat{
		Profile: share.Profile{ID: id, Epoch: epoch, Topics: []string{"a"}}, MayRead: mayReadAll,
	}}, func(res ConsumerHeartbeatResult) { ch <- res })
	res := receive(h.t, ch)
	h.wantKind(res.Err, want)
	return res.Epoch
}

func TestShareGroupSurvivesFailoverAndExpiresWithItsTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, func(o *Options) { o.MaxGroupSize, o.OffsetRetention = 2, time.Minute })
		epoch := h.shareHeartbeat("a", 0, errcode.OK)
		h.shareHeartbeat("b", 0, errcode.OK)
		h.shareHeartbeat("c", 0, errcode.GroupMaxSizeReached)
		before, _ := h.c.DescribeShare(testKey)
		h.restart()
		if after, err := h.c.DescribeShare(testKey); err != nil || !reflect.DeepEqual(before, after) {
			t.Fatalf("loaded %+v, %v; want %+v", after, err, before)
		}
		h.shareHeartbeat("a", epoch, errcode.OK)
		time.Sleep(time.Hour)
		if got := h.list("t"); len(got) != 1 || got[0].State != roster.Empty {
			t.Fatalf("got %v, want an empty group", got)
		}
		h.setImage(h.buildImage(h.currentImage().Version() + 1))
		time.Sleep(time.Hour)
		if used := h.c.opts.Memory.Used(); used != 0 {
			t.Errorf("%d bytes are still charged", used)
		}
		if h.restart(); len(h.list("t")) != 0 {
			t.Error("the group outlived its topic")
		}
	})
}

func TestInterruptedShareDeletionBlocksJoinsUntilRepeated(t *testing.T) {
	h := newHarness(t)
	h.shareHeartbeat("a", 0, errcode.OK)
	h.shareHeartbeat("a", -1, errcode.OK)
	deleteGroup := func(result error) error {
		return h.c.ChangeShare(&ShareChange{
			Key: testKey, Kind: DeleteShareGroup, MayRead: mayReadAll, Apply: func(topics []ids.TopicID) error {
				if !slices.Equal(topics, []ids.TopicID{topicA}) {
					t.Errorf("deleting the queues of %v", topics)
				}
				h.shareHeartbeat("a", 0, errcode.CoordinatorLoading)
				return result
			},
		})
	}
	wantErr(t, deleteGroup(ErrNotAvailable), ErrNotAvailable)
	h.restart()
	h.shareHeartbeat("a", 0, errcode.InvalidRequest)
	h.wantKind(deleteGroup(nil), errcode.OK)
	h.restart()
	h.shareHeartbeat("a", 1, errcode.GroupIDNotFound)
	h.shareHeartbeat("a", 0, errcode.OK)
}

func TestReleaseDeletesOnlyEmptyShareGroups(t *testing.T) {
	h := newHarness(t)
	for _, step := range []struct{ epoch, groupsLeft int }{{0, 1}, {-1, 0}} {
		h.shareHeartbeat("a", int32(step.epoch), errcode.OK)
		_, err := h.release(budget.Release{Owner: budget.Owner{Tenant: "t", User: "u"}})
		h.wantKind(err, errcode.OK)
		if h.restart(); len(h.list("t")) != step.groupsLeft {
			t.Errorf("after epoch %d: %v", step.epoch, h.list("t"))
		}
	}
}
