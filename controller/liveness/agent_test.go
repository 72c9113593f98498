package liveness

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// faultyController is a standalone controller whose leadership can be disturbed.
type faultyController struct {
	*controller.Controller
	deposed  atomic.Bool
	delay    atomic.Int64 // of the leadership check
	checks   atomic.Int64
	election chan struct{} // a send notifies the agent of a new leader
}

func (c *faultyController) VerifyLeader(context.Context, uint64) error {
	c.checks.Add(1)
	time.Sleep(time.Duration(c.delay.Load()))
	if c.deposed.Load() {
		return controller.ErrNotController
	}
	return nil
}

// agentView is the controller as the agent sees it.
type agentView struct{ *faultyController }

func (v agentView) Leadership() (controller.Leadership, <-chan struct{}) {
	return controller.Leadership{}, v.election
}

// startAgent returns an agent that has just acquired its lease, and a channel for the result of Run.
func startAgent(t *testing.T) (*Agent, *faultyController, <-chan error) {
	endpoint := rpc.NewEndpoint("a", nil)
	inner, err := controller.Open(t.Context(), controller.Options{Node: "a", RPC: endpoint, Store: controller.Draft(nil)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = inner.Close() })
	res, err := inner.Propose(t.Context(), metadata.RegisterNode{ID: "a"})
	if err != nil {
		t.Fatal(err)
	}
	c := &faultyController{Controller: inner, election: make(chan struct{})}
	opts := Options{c, endpoint, testTiming, NewMetrics(prometheus.NewRegistry(), c.Image), zap.NewNop()}
	go Serve(t.Context(), opts)
	synctest.Wait()
	opts.Controller = agentView{c}
	a, done := NewAgent(res.Node, opts), make(chan error, 1)
	go func() { done <- a.Run(t.Context(), func() uint64 { return c.Image().Version() }) }()
	synctest.Wait()
	return a, c, done
}

func TestLeaseRunsFromSendAndNeedsVerifiedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, c, _ := startAgent(t)
		c.delay.Store(int64(time.Second))
		time.Sleep(testTiming.Heartbeat + 2*time.Second)
		if got, want := a.Remaining(), testTiming.Lease()-2*time.Second; got != want {
			t.Errorf("%v remain, want %v", got, want)
		}
		c.delay.Store(0)
		c.deposed.Store(true)
		if time.Sleep(a.Remaining()); a.Valid() {
			t.Error("a deposed leader renewed the lease")
		}
		c.deposed.Store(false)
		if time.Sleep(2 * retryDelay); !a.Valid() {
			t.Error("the lease was not renewed")
		}
		if err := a.Surrender(t.Context()); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(testTiming.Heartbeat); a.Valid() || a.registration().Live {
			t.Error("the node is live after surrendering its lease")
		}
	})
}

func TestAgentReactsWithoutDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, c, done := startAgent(t)
		a.SetSuspects([]ids.BrokerID{2})
		synctest.Wait()
		c.election <- struct{}{}
		if synctest.Wait(); c.checks.Load() != 3 {
			t.Errorf("%d heartbeats, want one each for the start, the suspicion and the election", c.checks.Load())
		}
		if _, err := c.Propose(t.Context(), metadata.RegisterNode{ID: "a"}); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); a.Valid() || !errors.Is(<-done, errSuperseded) {
			t.Error("a superseded process kept running")
		}
	})
}
