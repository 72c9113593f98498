package raftstore

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	raftmetrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/testutil"
)

func TestStandaloneGrowsAndShrinks(t *testing.T) {
	withSeeds(t, func(t *testing.T, g *group) {
		c, err := controller.Open(t.Context(), controller.Options{Store: Opener(Options{Dir: g.path("n2"), Node: "n2"})})
		g.check(err)
		_, err = c.Propose(t.Context(), increment)
		g.check(errors.Join(err, c.Close()))
		g.start("n1", "n2", "n3", "n4")
		g.converged(1)
		n := g.nodes["n4"]
		if err := n.RemoveMember(t.Context(), "n2"); errcode.Of(err) != errcode.PolicyViolation {
			t.Errorf("removing a running member: %v", err)
		}
		g.kill("n2")
		g.check(n.RemoveMember(t.Context(), "n2"))
		g.kill("n1") // two of four would not be a majority
		g.propose("n4", increment)
		g.start("n2")
		if list := n.Members(t.Context()); len(list) != 4 || !list[3].Voter {
			t.Errorf("members after rejoining: %v", list)
		}
		g.converged(2)
	})
}

func TestRestartedMemberOpensOnlyWhenCurrent(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.kill("n3")
		g.propose("n1", increment)
		g.propose("n1", increment)
		leader := g.nodes["n1"].store.raft
		conf := leader.ReloadableConfig()
		conf.TrailingLogs = 0
		g.check(errors.Join(leader.ReloadConfig(conf), leader.Snapshot().Error()))
		g.propose("n1", increment)
		time.Sleep(12 * time.Second) // long enough for raft's maximum backoff
		start := time.Now()
		g.start("n3")
		if got, d := g.nodes["n3"].Image().NextProducerID(), time.Since(start); got != 3 || d > time.Second {
			t.Errorf("opened with %d increments after %v", got, d)
		}
		g.kill("n1", "n2", "n3")
		if g.launch("n3").opens() {
			t.Fatalf("Open returned %v without a majority", g.nodes["n3"].err)
		}
		g.start("n1", "n2", "n3")
		g.converged(3)
	})
}

func TestElectionWhenOnlyTheNewVoterKnowsOfItsPromotion(t *testing.T) {
	withSeeds(t, func(t *testing.T, g *group) {
		g.start("n1", "n2", "n3")
		leader := g.nodes["n1"].store.raft
		g.check(leader.DemoteVoter("n3", 0, 0).Error())
		g.propose("n1", increment)
		g.converged(1)
		g.network.Isolate("n2")
		g.check(leader.AddVoter("n3", raft.ServerAddress(peertest.Addr("n3")), 0, 0).Error())
		g.kill("n1")
		g.network.Heal("n2")
		g.propose("n2", increment)
		g.converged(2)
	})
}

// slowDispatch pauses a leader after it has sent entries. Raft has no hook at that point other than its metrics.
type slowDispatch struct{ raftmetrics.BlackholeSink }

func (*slowDispatch) AddSampleWithLabels(key []string, _ float32, _ []raftmetrics.Label) {
	if key[len(key)-1] == "dispatchLog" {
		time.Sleep(time.Millisecond) // fake time, which passes only after the followers have responded
	}
}

func TestPromotionCommitsIfTheMemberAcknowledgesItEarly(t *testing.T) {
	setSink := func(sink raftmetrics.MetricSink) {
		if _, err := raftmetrics.NewGlobal(&raftmetrics.Config{FilterDefault: true, TimerGranularity: 1}, sink); err != nil {
			t.Fatal(err)
		}
	}
	setSink(new(slowDispatch))
	defer setSink(new(raftmetrics.BlackholeSink))
	withGroup(t, func(t *testing.T, g *group) {
		leader := g.nodes["n1"].store
		g.check(leader.raft.DemoteVoter("n3", 0, 0).Error())
		g.converged(0)
		g.network.Isolate("n2") // the majority now needs n3
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		g.check(leader.admit(ctx, "n3", joinRequest{Addr: peertest.Addr("n3"), CaughtUp: true}))
	})
}

func TestRemovedMemberCannotDisturbTheGroup(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.converged(0)
		g.network.Isolate("n3")
		leader := g.nodes["n1"].store.raft
		g.check(leader.RemoveServer("n3", 0, 0).Error())
		term := leader.CurrentTerm()
		g.network.Heal("n3")
		time.Sleep(10 * minElectionTimeout) // fake time, in which n3 campaigns
		if got := leader.CurrentTerm(); got != term {
			t.Errorf("the term rose from %d to %d", term, got)
		}
	})
}

func TestMemberRejoinsOnAnAddressThatTheOthersDoNotList(t *testing.T) {
	withGroup(t, func(_ *testing.T, g *group) {
		g.kill("n3")
		g.propose("n1", increment)
		g.launch("n3", func(o *peer.Options) { o.Advertise = "elsewhere:5001" })
		g.start("n3")
		g.converged(1)
		g.kill("n1") // the majority now needs n3
		g.propose("n2", increment)
		for _, m := range g.nodes["n2"].KnownMembers() {
			if m.ID == "n3" && m.Addr != "elsewhere:5001" {
				g.t.Errorf("n3 is listed at %s", m.Addr)
			}
		}
		g.start("n1")
		g.converged(2)
	})
}

// n2 is the only remaining holder of a write. If n1 voted for n3, the write would be lost.
func TestWipedMemberDoesNotVote(t *testing.T) {
	for name, interrupted := range map[string]bool{"empty": false, "restarted while catching up": true} {
		t.Run(name, func(t *testing.T) {
			withGroup(t, func(t *testing.T, g *group) {
				g.network.Isolate("n3")
				g.propose("n1", increment)
				g.freeze("n2")
				g.wipe("n1")
				if interrupted {
					// The log ends at the first membership, in which n1 is a majority by itself.
					first := &raft.Log{
						Index: 1, Term: 1, Type: raft.LogConfiguration,
						Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{voter("n1")}}),
					}
					g.check(os.Mkdir(g.path("n1"), dirMode))
					g.check(createDatabase(g.path("n1"), []*raft.Log{first}, map[string][]byte{keyWithheld: putUint64(1)}))
				}
				g.network.Heal("n3")
				if g.launch("n1").opens() || g.nodes["n3"].Ready() == nil {
					t.Fatal("a leader was elected without n2")
				}
				g.thaw()
				g.start("n1")
				g.kill("n2") // n1 votes again
				g.converged(1)
			})
		})
	}
}

func TestWithheldMemberRejectsElectionRequests(t *testing.T) {
	tr := &transport{s: &Store{logs: &logStore{}}}
	for _, req := range []any{&raft.RequestVoteRequest{}, &raft.RequestPreVoteRequest{}, &raft.TimeoutNowRequest{}} {
		for _, withheld := range []bool{true, false} {
			tr.s.withheld.Store(withheld)
			if err := tr.admit(req); errors.Is(err, errVoteWithheld) != withheld {
				t.Errorf("%T while withheld is %t: %v", req, withheld, err)
			}
		}
	}
}

// recoverFrom replaces the log of a stopped member with one in which it is the only member.
func (g *group) recoverFrom(id ids.NodeID) {
	img, err := controller.Replay(func(m controller.Machine) (err error) {
		_, err = Load(g.path(id), m)
		return err
	})
	g.check(errors.Join(err, os.RemoveAll(g.path(id))))
	g.check(Create(g.path(id), id, NextLineage(img.Version()), controller.EncodeSnapshot(img)))
}

func TestTwoWipedMembersWaitForRecovery(t *testing.T) {
	testutil.SlowWithRace(t)
	withGroup(t, func(t *testing.T, g *group) {
		g.propose("n3", increment)
		g.wipe("n1")
		g.wipe("n2")
		g.launch("n2")
		if g.launch("n1").opens() {
			t.Fatal("opened beside the survivor")
		}
		g.kill("n3")
		if g.nodes["n1"].opens() {
			t.Fatal("opened without the survivor")
		}
		g.recoverFrom("n3")
		g.start("n1", "n2", "n3")
		g.converged(1)
	})
}

func TestMemberLeftBehindByRecoveryIsRejected(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.kill("n1", "n2", "n3")
		g.recoverFrom("n3")
		g.start("n3")
		if n := g.launch("n1"); !n.opens() || n.err == nil || !strings.Contains(n.err.Error(), "recovered without") {
			t.Fatalf("Open: %v", n.err)
		}
		g.wipe("n1")
		g.start("n1")
		g.converged(0)
	})
}

func TestMisconfiguredNodesAreRejected(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		foreign := func(o *peer.Options) { o.ClusterID = "other" }
		g.check(openController(t, g.path("standalone")).Close())
		for want, nodes := range map[string][]*node{
			"wrong cluster id":  {g.launch("n4", foreign), g.launch(brokerOnly, foreign), g.launch("standalone", named("n1"))},
			"duplicate node id": {g.launch("leader", named("n1")), g.launch("follower", named("n2"))},
		} {
			for _, n := range nodes {
				if !n.opens() || n.err == nil || !strings.Contains(n.err.Error(), want) {
					t.Errorf("%s: %v, want %s", n.id, n.err, want)
				}
			}
		}
		for i, s := range g.nodes["n1"].store.servers() {
			if i > 2 || string(s.Address) != string(s.ID)+":5001" {
				t.Errorf("member %v", s)
			}
		}
	})
}

func named(id ids.NodeID) func(*peer.Options) { return func(o *peer.Options) { o.Node = id } }
