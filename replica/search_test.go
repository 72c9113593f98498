//go:build !race

// The search has one goroutine, so the race detector would only slow it down.

package replica

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

var (
	searchWrites    = flag.Int("search.writes", 1, "number of writes in TestSearchReportedCommits")
	searchFailovers = flag.Int("search.failovers", 1, "number of failovers in TestSearchReportedCommits")
	searchElections = flag.Int("search.elections", 3, "number of elections in TestSearchMarkers without -short")
)

// TestSearchReportedCommits explores, breadth first, every order of writes, replication messages, reports, metadata
// updates and failovers on a shard with three replicas and no finalized features. It runs the real managers, logs and
// controller rules.
//
// The mutants campaign runs it with a leader that commits before its report is stored, and it then finds a lost record.
func TestSearchReportedCommits(t *testing.T) {
	testutil.Slow(t)
	survived := 0
	states := search(func() *searchState { return newSearchState(t) }, func(st *searchState) {
		if st.failovers > 0 && len(st.acknowledged) > 0 && st.shard(st.partition().Leader).phase == serving {
			survived++
		}
	})
	t.Logf("%d states; in %d of them a successor serves acknowledged records", states, survived)
	if survived == 0 {
		t.Error("the search never completed a failover")
	}
}

type searchable interface {
	actions() []searchAction
	perform(searchAction)
	fingerprint() string
}

// search visits each state that is reachable from the initial one, breadth first, and returns their number. Real
// replicas cannot be copied, so each state is reached by replaying its actions.
func search[S searchable](initial func() S, visit func(S)) int {
	seen := map[string]bool{}
	for queue := [][]int{nil}; len(queue) > 0; queue = queue[1:] {
		state := initial()
		for _, i := range queue[0] {
			state.perform(state.actions()[i])
		}
		key := state.fingerprint()
		if seen[key] {
			continue
		}
		seen[key] = true
		visit(state)
		for i := range state.actions() {
			queue = append(queue, append(slices.Clone(queue[0]), i))
		}
	}
	return len(seen)
}

// searchState is a simulation whose clock has stopped, so that only actions change it.
type searchState struct {
	*logModel
	writes, failovers int
	reports           []metadata.AlterPartitions // in flight to the controller
	acknowledged      []Position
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
			changes := p.manager.Proposals().Changes
			st.reports = append(st.reports, metadata.AlterPartitions{Broker: n.broker, Changes: changes})
		}, "send a report from ", n.name)
		for _, l := range sh.links {
			to := s.node(l.broker)
			add(l.hasMessages(), func() { deliver(p, to.process) }, "replicate from ", n.name, " to ", to.name)
		}
	}
	for i, report := range st.reports {
		add(true, func() { s.execute(report); st.reports = slices.Delete(st.reports, i, i+1) }, "store a report")
	}
	add(st.failovers < *searchFailovers, st.expireLeader, "expire the leader")
	return all
}

func (l *link) hasMessages() bool { return l.wantsToSend(Live) || l.wantsToSend(CatchUp) }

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
	st.sim.execute(metadata.UpdateFleet{Nodes: []metadata.NodeState{
		{Broker: n.Broker, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged},
	}})
	if st.failovers == 1 && st.leader() == old {
		st.sim.fail("ReportNamesSomeone: the leader has no successor")
	}
}

// perform runs an action and checks that the assigned leader, once it has chosen its log, has every acknowledged record.
func (st *searchState) perform(a searchAction) {
	st.sim.history = append(st.sim.history, a.name)
	a.run()
	r := st.leader().replica(st.id)
	if r.shard.phase == fencing {
		r.shard.lead.fencing = restartTicks // the clock is stopped, but a leader must be able to give up on a follower
		st.leader().manager.advanceAll()
	}
	for _, at := range st.acknowledged {
		if r.shard.phase > fencing && (r.position.End < at.End || r.log.EpochAt(at.End-1) != at.Epoch) {
			st.sim.fail("AckedKept: an acknowledged record was lost")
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
			if fmt.Fprintln(&b, l.hasMessages()); s.phase != following {
				fmt.Fprintln(&b, s.assignment.Version == p.Version, l.recorded, l.pinned, l.heard,
					l.logs[0].state, l.logs[0].next, l.logs[0].match)
			}
		}
	}
	return b.String()
}

// TestSearchMarkers explores every order of elections, writes, round trips and disk jobs on a Quorum shard with dense
// offsets. Each election may choose any leader and any majority. The checks are those of the simulation.
func TestSearchMarkers(t *testing.T) {
	testutil.SlowWithRace(t)
	limit, served := *searchElections, 0
	if testing.Short() {
		limit = 1
	}
	states := search(func() *electionState {
		return &electionState{elections: newElections(t, false), electionsLeft: limit, writesLeft: *searchWrites}
	}, func(st *electionState) {
		if st.electionsLeft == 0 && st.serving() {
			served++
		}
	})
	t.Logf("%d states; in %d of them the last leader serves", states, served)
	if served == 0 {
		t.Error("the search never completed the last election")
	}
}

type electionState struct {
	elections
	electionsLeft, writesLeft int
}

func (st *electionState) actions() (all []searchAction) {
	add := func(possible bool, run func(), name ...any) {
		if possible {
			all = append(all, searchAction{fmt.Sprint(name...), run})
		}
	}
	leader := st.on(st.leader().broker).shard
	add(st.writesLeft > 0 && st.serving(), func() { st.writesLeft--; st.writeOne() }, "write")
	for _, b := range st.sim.brokers() {
		sh := st.on(b).shard
		add(sh.nextJob() != nil, func() { st.work(b) }, "run a job on ", b)
		add(sh != leader && (leader.link(b).hasMessages() || sh.link(leader.self()).hasMessages()),
			func() { st.exchange(b) }, "exchange messages with ", b)
		for _, voter := range sh.links {
			add(st.electionsLeft > 0, func() { st.electionsLeft--; st.elect(b, voter.broker) },
				"elect ", b, " with ", voter.broker)
		}
	}
	return all
}

func (st *electionState) perform(a searchAction) {
	st.sim.history = append(st.sim.history, a.name)
	a.run()
	st.check()
}

// fingerprint identifies the state regardless of which broker has which role.
func (st *electionState) fingerprint() string {
	leader := st.on(st.leader().broker).shard
	parts := []string{fmt.Sprint("-", st.electionsLeft, st.writesLeft, st.end(), st.minRank, leader.phase, leader.lead)}
	for _, b := range st.sim.brokers() {
		r := st.on(b)
		part := fmt.Sprint(r.state(), r.marker, r.wantMarker, r.shard.disk.write != nil)
		for off := range r.position.End {
			part += fmt.Sprint(" ", r.log.EpochAt(off))
		}
		if l := leader.link(b); l != nil {
			p := &l.logs[0]
			part += fmt.Sprint(l.hasMessages(), r.shard.link(leader.self()).hasMessages(), l.heard,
				p.state, p.next, p.match)
		}
		parts = append(parts, part)
	}
	slices.Sort(parts)
	return strings.Join(parts, "\n")
}
