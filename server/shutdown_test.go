package server

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/internal/provision"
)

// startWaitingMembers starts three nodes that delay their shutdown for each other, with a topic on all of them.
func startWaitingMembers(t *testing.T) (plan []provision.Settings, nodes []*Node) {
	t.Helper()
	plan = planMembers(t, 3, 3)
	for _, settings := range plan {
		settings["shutdown_peer_wait_timeout_ms"] = "600000"
	}
	nodes, errs := make([]*Node, len(plan)), make([]error, len(plan))
	var wg sync.WaitGroup
	for i := range plan {
		wg.Go(func() { nodes[i], errs[i] = tryStartMember(t, plan[i]) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	createOrders(t, nodes...)
	awaitReplicas(t, nodes[0], 3)
	return plan, nodes
}

// closeInBackground returns a channel that is closed when n has stopped.
func closeInBackground(t *testing.T, n *Node) <-chan struct{} {
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		defer close(stopped)
		if err := n.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return stopped
}

func stopsWithin(limit time.Duration, stopped <-chan struct{}) bool {
	select {
	case <-stopped:
		return true
	case <-time.After(limit):
		return false
	}
}

func TestNodeKeepsServingUntilTheOtherHasReturned(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan, nodes := startWaitingMembers(t)
		nodes[0].Abort()
		stopped := closeInBackground(t, nodes[2])
		if stopsWithin(30*time.Second, stopped) {
			t.Fatal("a second node stopped")
		}
		produce(t, newKafkaClient(t, nodes[1].Addrs().Kafka), "orders", 10)
		first := startMember(t, plan[0])
		if !stopsWithin(30*time.Second, stopped) {
			t.Fatal("the node is still waiting")
		}
		first.Abort()
	})
}

func TestNodesThatAreStoppedTogetherTakeTurns(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		_, nodes := startWaitingMembers(t)
		a, b := closeInBackground(t, nodes[0]), closeInBackground(t, nodes[1])
		if stopsWithin(20*time.Second, a) == stopsWithin(20*time.Second, b) {
			t.Fatal("want exactly one of the two nodes to stop")
		}
		// Once the last node is told to stop, there is nothing left to protect.
		for _, stopped := range []<-chan struct{}{closeInBackground(t, nodes[2]), a, b} {
			if !stopsWithin(time.Minute, stopped) {
				t.Fatal("the cluster does not stop")
			}
		}
	})
}

func TestBriefSilenceOfTheLastOtherNodeDoesNotEndTheWait(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		_, nodes := startWaitingMembers(t)
		nodes[0].Abort()
		stopped := closeInBackground(t, nodes[2])
		stopsWithin(time.Minute, stopped)
		nodes[1].Abort()
		if stopsWithin(10*time.Second, stopped) || !stopsWithin(2*time.Minute, stopped) {
			t.Fatal("want the node to stop only after a long silence")
		}
	})
}

func TestNodeStopsCleanlyWhenItsWaitExpires(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		_, nodes := startWaitingMembers(t)
		nodes[0].Abort()
		nodes[2].config.Cluster.PeerWaitTimeout = 5 * time.Second
		if !stopsWithin(time.Minute, closeInBackground(t, nodes[2])) {
			t.Fatal("the node is still waiting")
		}
	})
}

func TestHealthFollowsTheControllersThatWereAddedAndRemoved(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 4, 1)
		first := startMember(t, plan[0])
		var added *Node
		for _, settings := range plan[1:] {
			// The first node's configuration does not list them.
			settings["controllers"] += "," + settings["node_id"] + "@" + settings["peer_bind"]
			settings["roles"], settings["kafka.listen"], settings["quic_bind"], settings["http.listen"] = "controller", "", "", ""
			added = startMember(t, settings)
		}
		down := func() (names []string) {
			for _, r := range first.clusterHealth().Reports(t.Context()) {
				if !r.Responding && r.Controller {
					names = append(names, string(r.Node))
				}
			}
			return names
		}
		added.Abort()
		if got := down(); !slices.Equal(got, []string{"node-4"}) {
			t.Fatalf("got the stopped controllers %q, want node-4", got)
		}
		testutil.EventuallyWithin(t, time.Minute, "the removed controller is not reported", func() bool {
			_ = first.controller.RemoveMember(t.Context(), "node-4") // fails once it has succeeded
			return len(down()) == 0
		})
	})
}
