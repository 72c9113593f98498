package kafkaproto

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

// While a JoinGroup is pending, the connection handles later requests but keeps the responses in order.
func TestDeferredResponseDoesNotBlockReading(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	c := h.dial()
	fake.set(func() { fake.paused, fake.join = true, groups.JoinResult{Generation: 1, MemberID: "m"} })
	join := withVersion(kmsg.NewPtrJoinGroupRequest(), 5)
	join.Group = "a"
	first := c.send(join)
	heartbeat := withVersion(kmsg.NewPtrHeartbeatRequest(), 3)
	heartbeat.Group = "a"
	second := c.send(heartbeat)
	testutil.Eventually(t, "the pipelined heartbeat is handled", func() bool {
		fake.mu.Lock()
		defer fake.mu.Unlock()
		return len(fake.queued) == 1 && len(fake.heartbeats) == 1
	})
	c.wantSilent()
	fake.resume()
	if got := c.receive(join, first).(*kmsg.JoinGroupResponse); got.ErrorCode != 0 || got.MemberID != "m" {
		t.Errorf("got %+v", got)
	}
	c.receive(heartbeat, second)
}

// Pending group requests get NOT_COORDINATOR on shutdown, and late coordinator callbacks are ignored.
func TestCloseCompletesDeferredResponses(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	h.backend.addTopic("default", "t", 1)
	fake.set(func() { fake.paused = true })
	join, sync := withVersion(kmsg.NewPtrJoinGroupRequest(), 5), withVersion(kmsg.NewPtrSyncGroupRequest(), 3)
	leave, drop := withVersion(kmsg.NewPtrLeaveGroupRequest(), 1), withVersion(kmsg.NewPtrDeleteGroupsRequest(), 2)
	commit := withVersion(kmsg.NewPtrOffsetCommitRequest(), 8)
	join.Group, sync.Group, leave.Group, drop.Groups, commit.Group = "a", "a", "a", []string{"a"}, "a"
	commit.Topics = []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}},
	}
	c := h.dial()
	all := []kmsg.Request{join, sync, leave, drop, commit}
	for _, req := range all {
		c.send(req)
	}
	testutil.Eventually(t, "all waiters are registered", func() bool { return fake.numQueued() == len(all) })
	closed := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		closed <- h.srv.Close(ctx)
	}()
	for i, req := range all {
		var got int16
		switch resp := c.receive(req, int32(i+1)).(type) {
		case *kmsg.JoinGroupResponse:
			got = resp.ErrorCode
		case *kmsg.SyncGroupResponse:
			got = resp.ErrorCode
		case *kmsg.LeaveGroupResponse:
			got = resp.ErrorCode
		case *kmsg.DeleteGroupsResponse:
			got = resp.Groups[0].ErrorCode
		case *kmsg.OffsetCommitResponse:
			got = resp.Topics[0].Partitions[0].ErrorCode
		}
		wantCode(t, fmt.Sprintf("%T", req), got, errcode.NotCoordinator)
	}
	if err := <-closed; err != nil {
		t.Error(err)
	}
	fake.resume()
}

// A disconnect releases the connection immediately, and the late coordinator callback is ignored.
func TestDisconnectAbandonsDeferredResponse(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	fake.set(func() { fake.paused = true })
	c := h.dial()
	join := withVersion(kmsg.NewPtrJoinGroupRequest(), 5)
	join.Group = "a"
	c.send(join)
	testutil.Eventually(t, "the request is waiting", func() bool { return fake.numQueued() == 1 })
	if err := c.nc.Close(); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "nothing is in flight", func() bool { return h.srv.metrics.inFlight.Load() == 0 })
	testutil.Eventually(t, "the connection is removed", func() bool {
		h.srv.mu.Lock()
		defer h.srv.mu.Unlock()
		return h.srv.conns.Len() == 0
	})
	fake.resume()
}

// The coordinator callback, a disconnect and server shutdown race to complete the same requests.
func TestDeferredResponseCompletesOnce(t *testing.T) {
	for range 50 {
		h, fake := newGroupHarness(t, nil)
		fake.set(func() { fake.paused = true })
		c := h.dial()
		join := withVersion(kmsg.NewPtrJoinGroupRequest(), 5)
		join.Group = "a"
		for range 4 {
			c.send(join)
		}
		testutil.Eventually(t, "all waiters are registered", func() bool { return fake.numQueued() == 4 })
		done := make(chan struct{}, 3)
		go func() { fake.resume(); done <- struct{}{} }()
		go func() { _ = c.nc.Close(); done <- struct{}{} }()
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			if err := h.srv.Close(ctx); err != nil {
				t.Error(err)
			}
			done <- struct{}{}
		}()
		for range 3 {
			<-done
		}
	}
}

// errAt must not panic if the coordinator returns fewer errors than items.
func TestBatchResultErrAt(t *testing.T) {
	failed := errors.New("x")
	o := batchResult{itemErrs: []error{failed}}
	if !errors.Is(o.errAt(0), failed) || o.errAt(1) != nil {
		t.Error("errAt returned the wrong item's error")
	}
	if all := (&batchResult{err: failed}); !errors.Is(all.errAt(3), failed) {
		t.Error("errAt did not return the overall error")
	}
}
