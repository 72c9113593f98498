package raftstore

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func (g *group) createTopic(via ids.NodeID, name string) ids.TopicID {
	g.t.Helper()
	id := ids.TopicID{1, name[0]}
	g.check(g.propose(via, metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: id, Tenant: "default", Namespace: "default", Name: name, Partitions: 1, ReplicationFactor: 1,
	}}}).Items[0].Err)
	return id
}

// compact commits n increments, and makes the running members replace all but the last entries with a snapshot.
func (g *group) compact(via ids.NodeID, n int) {
	g.t.Helper()
	for range n {
		g.propose(via, increment)
	}
	for _, n := range g.nodes {
		g.check(n.Sync(g.t.Context()))
		g.check(n.store.raft.Snapshot().Error())
	}
}

// goBack calls lost while n3 is away. It then stops the others, and starts n3 with an earlier copy of n1.
func (g *group) goBack(lost func()) {
	g.t.Helper()
	g.propose("n1", metadata.RegisterNode{ID: "n1"})
	g.converged(0)
	g.check(os.CopyFS(g.path("copy"), os.DirFS(g.path("n1"))))
	g.kill("n3")
	lost()
	g.kill("n2")
	g.wipe("n1")
	g.check(os.Rename(g.path("copy"), g.path("n1")))
	g.start("n1", "n3")
}

// stored returns the metadata in the directory of a stopped member.
func (g *group) stored(id ids.NodeID) []byte {
	g.t.Helper()
	image, err := controller.Replay(func(m controller.Machine) error { _, err := Load(g.path(id), m); return err })
	g.check(err)
	return controller.EncodeSnapshot(image)
}

func (g *group) expectContradicted(id ids.NodeID, want string) {
	g.t.Helper()
	n := g.launch(id)
	if !n.opens() || !errors.Is(n.err, ErrContradicted) || !strings.Contains(n.err.Error(), want) {
		g.t.Fatalf("got %v, want %v with %q", n.err, ErrContradicted, want)
	}
	g.kill(id)
}

func TestContradictedMemberStopsAndKeepsItsLog(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, tc := range map[string]struct {
		lost, outdated int    // entries before a snapshot in each history
		want           string // empty if either of two checks may come first
	}{
		"entries":                {want: "another term"},
		"the member compacted":   {lost: 2 * keptEntries},
		"the leader compacted":   {outdated: 2 * keptEntries, want: "lacks the topic default/lost"},
		"both, the leader later": {lost: 2 * keptEntries, outdated: 4 * keptEntries, want: "lacks the topic"},
		"both, the member later": {lost: 4 * keptEntries, outdated: 2 * keptEntries},
	} {
		t.Run(name, func(t *testing.T) {
			withGroup(t, func(t *testing.T, g *group) {
				g.goBack(func() {
					g.createTopic("n2", "lost")
					if tc.lost > 0 {
						g.compact("n2", tc.lost)
					}
				})
				if tc.outdated > 0 {
					g.compact("n1", tc.outdated)
					g.kill("n1", "n3") // a leader repeats its first request until the member responds
					g.start("n1", "n3")
				}
				before := g.stored("n2")
				g.expectContradicted("n2", tc.want)
				reported := slices.Concat(g.nodes["n1"].ContradictedMembers(), g.nodes["n3"].ContradictedMembers())
				if !slices.Equal(reported, []ids.NodeID{"n2"}) {
					t.Errorf("the leader reports %v, want n2", reported)
				}
				g.kill("n1", "n3")
				g.expectContradicted("n2", "recover-quorum") // it needs no leader for that any more
				if !bytes.Equal(g.stored("n2"), before) {
					t.Error("the member's metadata has changed")
				}
			})
		})
	}
}

// Both histories continue with an election for the same term, so only the contents of their entries differ.
func TestMembersAreContradictedByALeaderOfTheSameTerm(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.converged(0)
		g.kill("n1", "n2", "n3")
		g.check(os.CopyFS(g.path("copy"), os.DirFS(g.path("n1"))))
		g.start("n1", "n2")
		for range 10 {
			g.propose("n2", increment)
		}
		g.kill("n1", "n2")
		g.start("n1", "n2") // a later term, with which n2 wins the next election
		g.kill("n2")
		g.wipe("n1")
		g.check(os.Rename(g.path("copy"), g.path("n1")))
		g.start("n1", "n3")
		g.propose("n3", metadata.RegisterNode{ID: "n3"})
		g.kill("n1", "n3")
		before := g.stored("n3")
		g.launch("n2")
		g.expectContradicted("n3", "")
		if !bytes.Equal(g.stored("n3"), before) {
			t.Error("the member's metadata has changed")
		}
	})
}

func TestMemberRejoinsIfOnlyARestartWasLost(t *testing.T) {
	withGroup(t, func(_ *testing.T, g *group) {
		g.goBack(func() {
			for range 3 {
				g.propose("n1", metadata.RegisterNode{ID: "n1"})
			}
			g.converged(0)
		})
		g.kill("n1", "n3") // the next leader starts beyond the first entry that differs
		g.start("n1", "n3")
		g.start("n2")
		g.converged(0)
	})
}

func TestContradictedMemberRejoinsWithoutItsLog(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.goBack(func() { g.createTopic("n2", "lost") })
		g.expectContradicted("n2", "")
		g.check(os.RemoveAll(g.path("n2")))
		g.start("n2")
		g.converged(0)
		if left := slices.Concat(g.nodes["n1"].ContradictedMembers(), g.nodes["n3"].ContradictedMembers()); left != nil {
			t.Errorf("the leader still reports %v", left)
		}
	})
}

func TestMemberThatWasAwayAcceptsASnapshotWithoutADeletedTopic(t *testing.T) {
	testutil.SlowWithRace(t)
	withGroup(t, func(_ *testing.T, g *group) {
		g.propose("n1", metadata.RegisterNode{ID: "n1"})
		id := g.createTopic("n3", "deleted")
		g.kill("n3")
		g.propose("n1", metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: id}}})
		g.compact("n1", 2*keptEntries)
		g.kill("n1", "n2")
		g.start("n1", "n2", "n3")
		g.converged(2 * keptEntries)
	})
}

func TestOnlyACurrentLeaderContradictsAndOnlyAppliedEntries(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		applied := g.propose("n2", increment).Version
		s := g.nodes["n2"].store
		var own raft.Log
		g.check(s.logs.GetLog(applied, &own))
		g.check(s.logs.StoreLog(&raft.Log{Index: applied + 1, Term: own.Term})) // never committed
		term := s.raft.CurrentTerm()
		entries := func(term uint64, e raft.Log) any {
			return &raft.AppendEntriesRequest{Term: term, Entries: []*raft.Log{&e}}
		}
		for name, tc := range map[string]struct {
			request any
			want    error
		}{
			"same entry":        {entries(term, own), nil},
			"uncommitted entry": {entries(term+1, raft.Log{Index: applied + 1, Term: term + 1}), nil},
			"deposed leader":    {entries(term-1, raft.Log{Index: applied, Term: term - 1}), nil},
			"other term":        {entries(term+1, raft.Log{Index: applied, Term: term + 1, Data: own.Data}), ErrContradicted},
			"other contents":    {entries(term, raft.Log{Index: applied, Term: term}), ErrContradicted},
			"previous entry": {
				&raft.AppendEntriesRequest{Term: term + 1, PrevLogEntry: applied, PrevLogTerm: term + 1}, ErrContradicted,
			},
			"uncommitted previous entry": {
				&raft.AppendEntriesRequest{Term: term + 1, PrevLogEntry: applied + 1, PrevLogTerm: term + 1}, nil,
			},
			"older snapshot": {
				&raft.InstallSnapshotRequest{Term: term, LastLogIndex: applied - 1, LastLogTerm: term}, errOldSnapshot,
			},
		} {
			if err := s.checkHistory(&raft.RPC{Command: tc.request}); !errors.Is(err, tc.want) {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
		}
	})
}

// A leader repeats a request whose response was lost.
func TestMemberAcceptsTheFirstEntryAfterItsSnapshotTwice(t *testing.T) {
	testutil.SlowWithRace(t)
	withGroup(t, func(t *testing.T, g *group) {
		g.kill("n3")
		g.compact("n1", 2*keptEntries)
		g.start("n3")
		g.propose("n3", increment)
		s := g.nodes["n3"].store
		var first raft.Log
		g.check(s.logs.GetLog(lastSnapshotIndex(s.raft)+1, &first))
		for _, term := range []uint64{first.Term, first.Term + 1} {
			entry := first
			entry.Term = term
			req := &raft.AppendEntriesRequest{
				PrevLogEntry: first.Index - 1, PrevLogTerm: first.Term, Entries: []*raft.Log{&entry},
			}
			s.skipRepeatedFirstEntry(req)
			if skipped := req.PrevLogEntry == first.Index && len(req.Entries) == 0; skipped != (term == first.Term) {
				t.Errorf("an entry of term %d became %+v", term, req)
			}
		}
	})
}
