package raftstore

import (
	"bytes"
	"errors"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestEveryNodeProposesWithoutWaitingForATimer(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.start(brokerOnly)
		time.Sleep(time.Second)
		start := time.Now()
		for id, n := range g.nodes {
			if res := g.propose(id, increment); n.Image().NextProducerID() != res.First+1 {
				t.Errorf("%s does not see its own change", id)
			}
		}
		g.converged(4)
		if d := time.Since(start); d != 0 {
			t.Errorf("waited %v", d)
		}
	})
}

func TestWritesAreAppliedOnceAcrossLeaderKills(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.start(brokerOnly)
		writer := g.nodes[brokerOnly]
		for round := range int64(3) {
			var wg sync.WaitGroup
			for range 8 {
				wg.Go(func() {
					if _, err := writer.Propose(t.Context(), increment); err != nil {
						t.Error(err)
					}
				})
			}
			g.propose(brokerOnly, increment)
			l, _ := writer.Leadership()
			g.kill(l.Leader)
			wg.Wait()
			g.start(l.Leader)
			g.converged(9 * (round + 1))
		}
	})
}

// The leader freezes while a follower stores the entry, so the entry survives but its response is lost.
func TestRetryReturnsTheResultOfItsFirstAttempt(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.start(brokerOnly)
		g.propose("n2", metadata.RegisterNode{ID: "n2", MaxMetadataVersion: metadata.MetadataLatest})
		g.converged(0)
		old, _ := g.nodes["n1"].Leadership()
		freeze := sync.OnceValue(func() error { g.freeze("n1"); return nil })
		g.nodes["n2"].onWrite(freeze)
		g.nodes["n3"].onWrite(freeze)
		if item := g.propose(brokerOnly, newTopics(1, 2)).Items[0]; item.Err != nil || len(item.Topic.Partitions) != 2 {
			t.Errorf("result %+v", item)
		}
		if g.counter("felix_meta_raft_deduplicated_proposals_total") == 0 {
			t.Error("the proposal was not retried")
		}
		g.thaw()
		if _, err := g.nodes["n1"].ProposeAsLeader(t.Context(), old.Term, increment); err == nil {
			t.Error("the deposed leader committed a command")
		}
		g.converged(0)
	})
}

// A learner stays connected to the leader, but cannot confirm it.
func TestLeaderWithoutMajorityConfirmsNothing(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.start("n4")
		n := g.nodes["n1"]
		g.check(n.store.raft.DemoteVoter("n4", 0, 0).Error())
		l, _ := n.Leadership()
		g.check(n.VerifyLeader(t.Context(), l.Term))
		g.network.Isolate("n2")
		g.network.Isolate("n3")
		if err := n.VerifyLeader(t.Context(), l.Term); !errors.Is(err, controller.ErrNotController) {
			t.Errorf("VerifyLeader: %v", err)
		}
		time.AfterFunc(time.Second, func() {
			if n.Ready() == nil {
				t.Error("still ready")
			}
		})
		if _, err := n.Propose(t.Context(), increment); !errors.Is(err, controller.ErrUnknownOutcome) {
			t.Errorf("Propose as leader: %v", err)
		}
		if _, err := n.Propose(t.Context(), increment); !errors.Is(err, controller.ErrNotController) {
			t.Errorf("Propose without a leader: %v", err)
		}
	})
}

func TestCloseTransfersLeadership(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.converged(0)
		start := time.Now()
		g.check(g.nodes["n1"].Close())
		g.propose("n2", increment)
		if d := time.Since(start); d >= minElectionTimeout {
			t.Errorf("writes paused for %v", d)
		}
	})
}

func TestLeaderWithFaultyDiskIsReplaced(t *testing.T) {
	for _, fault := range []string{"full", "hung", "failed"} {
		t.Run(fault, func(t *testing.T) {
			withGroup(t, func(_ *testing.T, g *group) {
				repaired := make(chan struct{})
				g.nodes["n1"].onWrite(func() error {
					switch fault {
					case "full":
						return &fs.PathError{Op: "write", Err: syscall.ENOSPC}
					case "failed":
						return syscall.EIO
					}
					<-repaired
					return nil
				})
				g.propose("n2", increment)
				g.nodes["n1"].onWrite(func() error { return nil })
				close(repaired)
				if fault == "failed" {
					g.kill("n1")
					g.start("n1")
				}
				g.converged(1)
			})
		})
	}
}

func TestLeaderWhoseLargeMessagesAreLostIsReplaced(t *testing.T) {
	withSeeds(t, func(t *testing.T, g *group) {
		var narrow atomic.Bool
		g.launch("n1", peertest.DropLargeWrites(&narrow))
		g.start("n1", "n2", "n3")
		narrow.Store(true)
		cmd := metadata.RegisterNode{ID: "n2", MaxMetadataVersion: metadata.MetadataLatest}
		cmd.Rack = strings.Repeat("x", 2000)
		start := time.Now()
		g.propose("n2", cmd)
		if l, _ := g.nodes["n2"].Leadership(); l.Leader == "n1" {
			t.Errorf("n1 still leads after %v", time.Since(start))
		}
	})
}

func TestMemberCatchesUpOnLargeEntriesOverASlowLink(t *testing.T) {
	testutil.SlowWithRace(t)
	withSeeds(t, func(t *testing.T, g *group) {
		g.launch("n1", peertest.LimitRate(250_000))
		g.start("n1", "n2", "n3")
		g.kill("n3")
		cmd := metadata.RegisterNode{ID: "n1", MaxMetadataVersion: metadata.MetadataLatest}
		for i := range 30 { // Raft sends them in one request, which takes 7 s
			cmd.Rack = strings.Repeat("x", 60_000+i)
			g.propose("n1", cmd)
		}
		select {
		case <-g.launch("n3").opened:
			g.check(g.nodes["n3"].err)
		case <-time.After(time.Minute):
			t.Fatal("n3 has not caught up")
		}
		g.converged(0)
	})
}

func TestNodeSpeaksOnlyForItself(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		var other ids.BrokerID
		for _, id := range []ids.NodeID{"n2", "n3"} {
			other = g.propose(id, metadata.RegisterNode{ID: id, MaxMetadataVersion: metadata.MetadataLatest}).Node.Broker
		}
		for _, cmd := range []metadata.Command{
			metadata.RegisterNode{ID: "n3"},
			metadata.AlterPartitions{Broker: other},
			metadata.StopNode{Broker: other},
			metadata.Guarded{Tenant: "default", Command: metadata.ReportLostReplicas{Broker: other}},
		} {
			if _, err := g.nodes["n2"].Propose(t.Context(), cmd); errcode.Of(err) != errcode.PolicyViolation {
				t.Errorf("%T: %v", cmd, err)
			}
		}
	})
}

func TestBrokerReceivesOnlyPublicKeys(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		key := metadata.KeyFromSeed(bytes.Repeat([]byte{7}, 32))
		g.propose("n2", metadata.CreateTenant{Name: "snapshot", Key: key})
		g.start(brokerOnly)
		g.propose(brokerOnly, metadata.CreateTenant{Name: "delta", Key: key})
		img, err := controller.DecodeSnapshot(controller.EncodeSnapshot(g.nodes[brokerOnly].Image()), nil)
		g.check(err)
		for _, name := range []string{"snapshot", "delta"} {
			if k := img.Tenant(name).Keys[0]; k.Seed != nil || !bytes.Equal(k.Public, key.Key(0).Public) {
				t.Errorf("%s: seed %x, public key %x", name, k.Seed, k.Public)
			}
		}
	})
}

func TestElectionOnSlowDisks(t *testing.T) {
	withGroup(t, func(_ *testing.T, g *group) {
		g.kill("n1")
		for _, n := range g.nodes {
			n.onWrite(func() error { time.Sleep(125 * time.Millisecond); return nil })
		}
		g.propose("n2", increment)
	})
}

func TestVoteCountsOnlyWhenDurable(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.converged(0)
		g.kill("n1")
		g.nodes["n3"].onWrite(func() error { return &fs.PathError{Op: "write", Err: syscall.ENOSPC} })
		for range 100 {
			if time.Sleep(50 * time.Millisecond); g.nodes["n2"].Ready() == nil && g.nodes["n2"].store.raft.CurrentTerm() > 2 {
				t.Fatal("a leader was elected")
			}
		}
		g.nodes["n3"].onWrite(func() error { return nil })
		g.propose("n3", increment)
	})
}
