//go:build !race

// The search has one goroutine, so the race detector would only slow it down.

package replica

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

var (
	searchWrites    = flag.Int("search.writes", 1, "number of writes in TestSearchReportedCommits")
	searchFailovers = flag.Int("search.failovers", 1, "number of failovers in TestSearchReportedCommits")
)

// TestSearchReportedCommits explores, breadth first, every order of writes, replication messages, reports, metadata
// updates and failovers on a shard with three replicas and no finalized features. It runs the real managers, logs and
// controller rules. They cannot be copied, so each state is reached by replaying its actions.
//
// The mutants campaign runs it with a leader that commits before its report is stored, and it then finds a lost record.
func TestSearchReportedCommits(t *testing.T) {
	seen, survived := map[string]bool{}, 0
	for queue := [][]int{nil}; len(queue) > 0; queue = queue[1:] {
		state := newSearchState(t)
		for _, i := range queue[0] {
			state.perform(state.actions()[i])
		}
		key := state.fingerprint()
		if seen[key] {
			continue
		}
		seen[key] = true
		if state.failovers > 0 && len(state.acknowledged) > 0 && state.shard(state.partition().Leader).phase == serving {
			survived++
		}
		for i := range state.actions() {
			queue = append(queue, append(slices.Clone(queue[0]), i))
		}
	}
	t.Logf("%d states; in %d of them a successor serves acknowledged records", len(seen), survived)
	if survived == 0 {
		t.Error("the search never completed a failover")
	}
}

// searchState is a simulation whose clock has stopped, so that only actions change it.
type searchState struct {
	*logModel
	writes, failovers int
	reports           []cluster.AlterPartitions // in flight to the controller
	acknowledged      []Position
	history           []string
}

type searchAction struct {
	name string
	run  func()
}

func newSearchState(t testing.TB) *searchState {
	s, m := newModeScenario(t, 0, false)
	s.runFor(2 * TickInterval)
	return &searchState{logModel: m}
}

func (st *searchState) shard(b ids.BrokerID) *shard {
	return st.sim.node(b).process.replica(st.id).shard
}

// actions returns the possible next actions. An action that is never chosen stands for a crash or a lost message.
func (st *searchState) actions() (all []searchAction) {
	s := st.sim
	add := func(possible bool, run func(), name ...any) {
		if possible {
			all = append(all, searchAction{fmt.Sprint(name...), run})
		}
	}
	for _, n := range s.nodes {
		p, sh := n.process, st.shard(n.broker)
		add(st.writes < *searchWrites && sh.phase == serving && s.now < p.leaseEnd, func() { st.write(p) },
			"write on ", n.name)
		// A follower learns all that it needs from its leader's messages.
		add(sh.assignment.Version != st.partition().Version && (sh.phase != following || st.leader() == p),
			func() { p.applyImage(s.image) }, "update the metadata on ", n.name)
		add(sh.wantsToPropose() && s.now < p.leaseEnd, func() {
			changes, _ := p.manager.Proposals()
			st.reports = append(st.reports, cluster.AlterPartitions{Broker: n.broker, Changes: changes})
		}, "send a report from ", n.name)
		for _, l := range sh.links {
			to := s.node(l.broker)
			add(l.wantsToSend(), func() { deliver(p, to.process) }, "replicate from ", n.name, " to ", to.name)
		}
	}
	for i, report := range st.reports {
		add(true, func() { s.execute(report); st.reports = slices.Delete(st.reports, i, i+1) }, "store a report")
	}
	add(st.failovers < *searchFailovers, st.expireLeader, "expire the leader")
	return all
}

func deliver(from, to *simProcess) {
	for _, msg := range from.manager.Pull(to.broker, nil) {
		to.receive(from.broker, &msg)
		msg.Transfer.Release()
		for to.manager.RunJob() {
			continue
		}
	}
}

func (st *searchState) write(p *simProcess) {
	st.writes++
	t := st.term(p)
	res, err := st.append(p, t, []simRecord{{key: "k", value: "v"}}, nil)
	st.sim.must(err)
	at := t.r.position
	st.await(p, t.Await, &Waiter{Until: res.Next}, func() { st.acknowledged = append(st.acknowledged, at) })
}

// expireLeader ends the leader's lease and lets the controller replace it. The old leader keeps running.
func (st *searchState) expireLeader() {
	st.failovers++
	old := st.leader()
	old.leaseEnd = 0
	n, _ := st.sim.image.Node(old.broker)
	st.sim.execute(cluster.UpdateFleet{Nodes: []cluster.NodeState{
		{Broker: n.Broker, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged},
	}})
	if st.failovers == 1 && st.leader() == old {
		st.sim.fail("ReportNamesSomeone: no successor after: %s", strings.Join(st.history, ", "))
	}
}

// perform runs an action and checks that the assigned leader, once it has chosen its log, has every acknowledged record.
func (st *searchState) perform(a searchAction) {
	st.history = append(st.history, a.name)
	a.run()
	r := st.leader().replica(st.id)
	for _, at := range st.acknowledged {
		if r.shard.phase > fencing && (r.position.End < at.End || r.log.EpochAt(at.End-1) != at.Epoch) {
			st.sim.fail("AckedKept: an acknowledged record was lost after: %s", strings.Join(st.history, ", "))
		}
	}
}

// fingerprint identifies the state without its version and sequence numbers, which grow without limit.
func (st *searchState) fingerprint() string {
	var b strings.Builder
	p := st.partition()
	fmt.Fprintln(&b, st.writes, st.failovers, st.acknowledged, p.Leader, p.Epoch, p.Withdrawn(), p.Lagging())
	for _, report := range st.reports {
		if c := report.Changes[0]; c.Version == p.Version {
			fmt.Fprintln(&b, c.Withdrawn, c.Lagging)
		}
	}
	for _, broker := range p.Replicas {
		s := st.shard(broker)
		fmt.Fprintln(&b, s.epoch, s.phase, s.logs[0].state(), s.lead)
		for _, l := range s.links {
			if fmt.Fprintln(&b, l.wantsToSend()); s.phase != following {
				fmt.Fprintln(&b, s.assignment.Version == p.Version, l.recorded, l.pinned, l.heard,
					l.logs[0].reported, l.logs[0].next, l.logs[0].match)
			}
		}
	}
	return b.String()
}
