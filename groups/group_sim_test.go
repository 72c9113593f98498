package groups

import (
	"bytes"
	"container/heap"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

// TestSimGroup runs simulated clients against one group while injecting faults: delayed and lost messages, client
// crashes, pauses, leaves and subscription changes, failed writes and coordinator failovers. It checks the invariants
// after every step. Once the faults stop, the group must converge to exactly the live clients.
func TestSimGroup(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, seed := range testutil.SimSeeds(t, 100, 30) {
		if newSim(t, seed).run(); t.Failed() {
			return
		}
	}
}

const (
	// simFaultSeconds is how long faults are injected, in simulated seconds. FELIX_SIM_STEPS overrides it.
	simFaultSeconds = 15 * 60
	// simConvergeDuration is the time allowed for convergence. Abandoned new members expire after
	// newMemberJoinTimeout, and all other timeouts are under a minute.
	simConvergeDuration = newMemberJoinTimeout + 5*time.Minute
)

// event is an action scheduled at a simulated time.
type event struct {
	at  time.Time
	seq int
	do  func()
}

// events is a min-heap of events, ordered by time and then by insertion order.
type events []event

func (e events) Len() int { return len(e) }
func (e events) Less(i, j int) bool {
	return e[i].at.Before(e[j].at) || e[i].at.Equal(e[j].at) && e[i].seq < e[j].seq
}
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(event)) }
func (e *events) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

// sim is a discrete-event simulation of one group and its clients.
type sim struct {
	t              *testing.T
	seed           uint64
	rnd            *rand.Rand
	now            time.Time
	seq            int
	events         events
	trace          []string
	faultsStopped  bool
	limits         limits
	g              *group
	term           int // incremented on each coordinator failover
	clients        []*simClient
	ids            int
	calls          int
	pendingCalls   map[int]string // requests without a response
	writes         []*simWrite    // pending writes, oldest first
	stored         *groupRecord   // latest committed record
	lastGeneration int32          // highest generation seen in this term
	leaders        map[int32]string
}

type simWrite struct {
	term int
	rec  *groupRecord
}

func newSim(t *testing.T, seed uint64) *sim {
	s := &sim{
		t: t, seed: seed, rnd: rand.New(rand.NewPCG(seed, 1)), now: scriptStart, pendingCalls: map[int]string{},
		leaders: map[int32]string{},
	}
	s.limits = limits{minSession: 6 * time.Second, maxSession: 30 * time.Minute, maxBytes: 1 << 20}
	s.limits.initialRebalanceDelay = time.Duration(s.rnd.IntN(5)-1) * time.Second
	count := 1 + s.rnd.IntN(9)
	if s.rnd.IntN(4) == 0 {
		s.limits.maxSize = 1 + s.rnd.IntN(count)
	}
	s.g = newGroup(Key{Tenant: "t", Group: "g"}, &s.limits)
	for i := range count {
		c := &simClient{
			s: s, name: string(rune('a' + i)), version: []int{3, 4, 9}[s.rnd.IntN(3)],
			session:   time.Duration(6+s.rnd.IntN(25)) * time.Second,
			rebalance: time.Duration(5+s.rnd.IntN(40)) * time.Second,
		}
		if s.rnd.IntN(3) == 0 {
			c.instance = "i-" + c.name
		}
		c.randomizeProtocols()
		s.clients = append(s.clients, c)
		s.after(s.randDuration(20*time.Second), c.start)
	}
	s.after(s.randDuration(time.Minute), s.injectFault)
	return s
}

// randDuration returns a random duration below limit, skewed towards zero.
func (s *sim) randDuration(limit time.Duration) time.Duration {
	f := s.rnd.Float64()
	return time.Duration(float64(limit) * f * f * f)
}

// after schedules do to run after d of simulated time.
func (s *sim) after(d time.Duration, do func()) {
	s.seq++
	heap.Push(&s.events, event{at: s.now.Add(d), seq: s.seq, do: do})
}

func (s *sim) tracef(format string, args ...any) {
	s.trace = append(s.trace, fmt.Sprintf("%9.3f ", s.now.Sub(scriptStart).Seconds())+fmt.Sprintf(format, args...))
	if len(s.trace) > 150 {
		s.trace = s.trace[50:]
	}
}

func (s *sim) fail(format string, args ...any) {
	s.t.Helper()
	if !s.t.Failed() {
		s.t.Errorf("seed %d: %s\nthe last steps:\n%s", s.seed, fmt.Sprintf(format, args...), strings.Join(s.trace, "\n"))
	}
}

// runUntil processes events and group deadlines up to the simulated time end.
func (s *sim) runUntil(end time.Time) {
	for !s.t.Failed() {
		at, due := s.g.deadline()
		if due && at.Before(s.now) {
			s.fail("deadline %v ago after a step", s.now.Sub(at))
			return
		}
		if len(s.events) > 0 && (!due || !at.Before(s.events[0].at)) {
			if s.events[0].at.After(end) {
				break
			}
			e := heap.Pop(&s.events).(event)
			s.now = e.at
			e.do()
			continue
		}
		if !due || at.After(end) {
			break
		}
		s.now = at
		s.step("expire", func(fx *effects) { s.g.expire(s.now, fx) })
		if again, ok := s.g.deadline(); ok && !again.After(s.now) {
			s.fail("a deadline is still in the past after expire")
		}
	}
	s.now = end
}

// step runs one state machine step, checks the invariants and carries out the effects.
func (s *sim) step(desc string, do func(fx *effects)) {
	s.t.Helper()
	var fx effects
	do(&fx)
	s.tracef("%s: %s generation %d, %d members, %d joined, %d pending",
		desc, s.g.stateName(), s.g.generation, len(s.g.byID), s.g.awaitingJoin, len(s.g.pending))
	if fx.persist {
		s.writes = append(s.writes, &simWrite{term: s.term, rec: s.g.record()})
		s.after(s.randDuration(3*time.Second), s.completeWrite)
	}
	if broken := checkInvariants(s.g, s.now); broken != "" {
		s.fail("%s", broken)
	}
	if s.g.state != stateDead {
		if s.g.generation < s.lastGeneration {
			s.fail("generation decreased from %d to %d", s.lastGeneration, s.g.generation)
		}
		s.lastGeneration = s.g.generation
	}
	deliver(&fx)
}

// completeWrite commits or randomly fails the oldest pending write.
func (s *sim) completeWrite() {
	w := s.writes[0]
	s.writes = s.writes[1:]
	var err error
	if !s.faultsStopped && s.rnd.IntN(12) == 0 {
		err = ErrNotAvailable
	}
	if w.term != s.term {
		return // lost in a failover
	}
	if err == nil {
		s.stored = w.rec
	}
	s.step(fmt.Sprintf("written %d: %v", w.rec.Generation, err), func(fx *effects) {
		s.g.onWritten(s.now, w.rec.Generation, err, fx)
	})
}

// injectFault applies a random fault to a client or the coordinator, and schedules the next fault.
func (s *sim) injectFault() {
	if s.faultsStopped {
		return
	}
	s.after(s.randDuration(time.Minute), s.injectFault)
	c := s.clients[s.rnd.IntN(len(s.clients))]
	switch s.rnd.IntN(12) {
	case 0:
		s.tracef("coordinator failover")
		if len(s.writes) > 0 && s.rnd.IntN(2) == 0 && s.writes[0].term == s.term {
			s.stored = s.writes[0].rec // committed but not acknowledged
		}
		s.step("abort", func(fx *effects) { s.g.abort(ErrNotCoordinator, fx) })
		s.term++
		s.lastGeneration = 0
		s.leaders = map[int32]string{}
		if s.stored == nil {
			s.g = newGroup(s.g.key, &s.limits)
			return
		}
		s.g = loadGroup(s.g.key, s.stored, &s.limits, s.now)
	case 1, 2, 3, 4:
		s.tracef("%s crashes", c.name)
		c.stop()
		s.after(s.randDuration(time.Minute), c.start)
	case 5, 6:
		c.leave()
		s.after(s.randDuration(time.Minute), c.start)
	case 7, 8, 9:
		s.tracef("%s changes its protocols", c.name)
		c.randomizeProtocols()
		if c.assigned {
			c.join()
		}
	default:
		s.tracef("%s pauses", c.name)
		c.pausedTill = s.now.Add(s.randDuration(time.Minute))
	}
}

func (s *sim) run() {
	s.t.Helper()
	s.runUntil(s.now.Add(time.Duration(testutil.SimSteps(s.t, simFaultSeconds)) * time.Second))
	s.faultsStopped = true
	for _, c := range s.clients {
		if s.rnd.IntN(4) == 0 {
			c.stop()
			c.terminated = true
		}
	}
	s.runUntil(s.now.Add(simConvergeDuration))
	resting := s.g.generation
	s.runUntil(s.now.Add(5 * time.Minute))
	alive := map[string]bool{}
	for _, c := range s.clients {
		if c.running {
			alive[c.name] = true
		}
	}
	want := len(alive)
	if s.limits.maxSize > 0 {
		want = min(want, s.limits.maxSize)
	}
	switch {
	case s.t.Failed():
	case s.g.generation != resting:
		s.fail("generation changed from %d to %d after convergence", resting, s.g.generation)
	case s.g.size() != want || want > 0 && s.g.state != stateStable || want == 0 && s.g.state != stateEmpty:
		s.fail("%s with %d members; live clients are %v", s.g.stateName(), s.g.size(), alive)
	case len(s.pendingCalls) > 0:
		s.fail("requests without a response: %v", s.pendingCalls)
	}
	for _, m := range s.g.byID {
		if !alive[m.clientID] {
			s.fail("member %s belongs to stopped client %s", m.id, m.clientID)
		}
	}
}

// simClient simulates a Kafka consumer. It joins, syncs, heartbeats and rejoins on errors.
type simClient struct {
	s                  *sim
	name, instance     string
	version            int
	session, rebalance time.Duration
	protocols          []Protocol

	epoch      int // incremented to invalidate earlier responses and timers
	running    bool
	terminated bool // never restarts
	assigned   bool
	pausedTill time.Time
	id         string
	generation int32
}

// stableID returns an ID that survives a static member's restart: the instance ID if there is one, otherwise the
// member ID.
func stableID(instance, id string) string {
	if instance != "" {
		return instance
	}
	return id
}

// randomizeProtocols picks the protocols and metadata for the client's next join. All clients support "range".
func (c *simClient) randomizeProtocols() {
	word := func() []byte { return fmt.Appendf(nil, "%s%d", c.name, c.s.rnd.IntN(1000)) }
	c.protocols = []Protocol{{Name: "range", Metadata: word()}}
	for _, other := range []string{"sticky", "roundrobin"} {
		switch c.s.rnd.IntN(3) {
		case 0:
			c.protocols = append(c.protocols, Protocol{Name: other, Metadata: word()})
		case 1:
			c.protocols = append([]Protocol{{Name: other, Metadata: word()}}, c.protocols...)
		}
	}
}

func (c *simClient) start() {
	if c.running || c.terminated {
		return
	}
	c.running, c.id, c.generation = true, "", 0
	c.join()
}

func (c *simClient) stop() {
	c.running, c.assigned = false, false
	c.epoch++
}

func (c *simClient) leave() {
	if !c.running || c.id == "" {
		return
	}
	l := []LeavingMember{{MemberID: c.id, InstanceID: c.instance}}
	c.stop()
	c.s.after(c.s.randDuration(5*time.Second), func() {
		c.s.step(c.name+" leaves as "+l[0].MemberID, func(fx *effects) { c.s.g.leave(c.s.now, l, fx) })
	})
}

// call simulates a request and its response, either of which may be delayed or lost. It runs onTimeout if no response
// arrives in time.
func (c *simClient) call(
	desc string, timeout time.Duration, do func(fx *effects, respond func(then func())), onTimeout func(),
) {
	s := c.s
	c.epoch++
	epoch := c.epoch
	wanted := func() bool { return c.epoch == epoch && c.running }
	if !s.faultsStopped && s.rnd.IntN(30) == 0 {
		s.after(timeout, func() { c.runUnpaused(wanted, onTimeout) })
		return
	}
	s.after(c.delay(), func() {
		s.calls++
		call := s.calls
		s.pendingCalls[call] = c.name + " " + desc
		s.after(timeout, func() { c.runUnpaused(wanted, onTimeout) })
		s.step(c.name+" "+desc, func(fx *effects) {
			do(fx, func(then func()) {
				if _, isOpen := s.pendingCalls[call]; !isOpen {
					s.fail("%s %s got two responses", c.name, desc)
				}
				delete(s.pendingCalls, call)
				if s.faultsStopped || s.rnd.IntN(20) > 0 {
					s.after(c.delay(), func() { c.runUnpaused(wanted, then) })
				}
			})
		})
	})
}

func (c *simClient) delay() time.Duration {
	if c.s.faultsStopped {
		return c.s.randDuration(100 * time.Millisecond)
	}
	return c.s.randDuration(8 * time.Second)
}

// runUnpaused calls do as soon as the client is not paused, provided that wanted still returns true.
func (c *simClient) runUnpaused(wanted func() bool, do func()) {
	switch {
	case !wanted():
	case c.s.now.Before(c.pausedTill):
		c.s.after(c.pausedTill.Sub(c.s.now), func() { c.runUnpaused(wanted, do) })
	default:
		do()
	}
}

func (c *simClient) joinAfter(d time.Duration) {
	c.epoch++
	epoch := c.epoch
	c.s.after(d, func() { c.runUnpaused(func() bool { return c.running && c.epoch == epoch }, c.join) })
}

func (c *simClient) join() {
	s := c.s
	c.assigned = false
	r := &JoinRequest{
		Key: s.g.key, MemberID: c.id, InstanceID: c.instance, ClientID: c.name, SessionTimeout: c.session,
		RebalanceTimeout: c.rebalance,
		ProtocolType:     "consumer", Protocols: c.protocols, RequireMemberID: c.version >= 4,
		CanSkipAssignment: c.version >= 9,
	}
	s.ids++
	id := fmt.Sprintf("%s-%d", stableID(c.instance, c.name), s.ids)
	c.call(fmt.Sprintf("joins as %q", c.id), c.rebalance+5*time.Second, func(fx *effects, respond func(func())) {
		s.g.join(s.now, id, r, func(res *JoinResult) {
			s.checkJoin(c, res)
			respond(func() { c.onJoinResult(res) })
		}, fx)
	}, c.join)
}

// checkJoin verifies that each generation has one leader and that only the leader receives the member list.
func (s *sim) checkJoin(c *simClient, res *JoinResult) {
	s.tracef("  %s: joined as %q: %v generation %d leader %s of %d", c.name, res.MemberID, res.Err, res.Generation,
		res.Leader, len(res.Members))
	if res.Err != nil || len(res.Members) == 0 {
		return
	}
	if res.Leader != res.MemberID {
		s.fail("%s received the member list but is not the leader", res.MemberID)
	}
	leader := stableID(c.instance, res.MemberID)
	if other, ok := s.leaders[res.Generation]; ok && other != leader {
		s.fail("generation %d has the leaders %s and %s", res.Generation, other, leader)
	}
	s.leaders[res.Generation] = leader
}

func (c *simClient) onJoinResult(res *JoinResult) {
	switch {
	case res.Err == nil:
		c.id, c.generation = res.MemberID, res.Generation
		c.sync(res)
	case errors.Is(res.Err, ErrMemberIDRequired):
		c.id = res.MemberID
		c.join()
	case errors.Is(res.Err, ErrFencedInstance):
		// In the simulation, only this client's own delayed request can have fenced it.
		c.id = ""
		c.joinAfter(time.Second)
	case errors.Is(res.Err, ErrUnknownMember), errors.Is(res.Err, ErrGroupFull):
		c.id = ""
		c.joinAfter(time.Second)
	default:
		c.joinAfter(100 * time.Millisecond)
	}
}

func (c *simClient) sync(j *JoinResult) {
	s := c.s
	r := &SyncRequest{
		Key: s.g.key, MemberID: c.id, InstanceID: c.instance, Generation: c.generation,
		ProtocolType: j.ProtocolType, Protocol: j.Protocol,
	}
	if !j.SkipAssignment {
		for _, m := range j.Members {
			r.Assignments = append(r.Assignments, Assignment{
				m.MemberID, fmt.Appendf(nil, "%d:%s", j.Generation, stableID(m.InstanceID, m.MemberID)),
			})
		}
	}
	c.call(fmt.Sprintf("syncs as %s generation %d", c.id, c.generation), c.rebalance+5*time.Second,
		func(fx *effects, respond func(func())) {
			s.g.sync(s.now, r, func(res *SyncResult) {
				s.checkSync(r, res)
				respond(func() {
					switch {
					case res.Err == nil:
						c.assigned = true
						c.epoch++
						c.scheduleHeartbeat()
					case errors.Is(res.Err, ErrUnknownMember), errors.Is(res.Err, ErrFencedInstance):
						c.id = ""
						c.joinAfter(time.Second)
					default:
						c.joinAfter(100 * time.Millisecond)
					}
				})
			}, fx)
		}, c.join)
}

// checkSync verifies that the member received the leader's assignment for this generation, and that it was committed
// first.
func (s *sim) checkSync(r *SyncRequest, res *SyncResult) {
	s.tracef("  %s: assigned %q %v", r.MemberID, res.Assignment, res.Err)
	if res.Err != nil {
		return
	}
	want := fmt.Appendf(nil, "%d:%s", r.Generation, stableID(r.InstanceID, r.MemberID))
	if !bytes.Equal(res.Assignment, want) {
		s.fail("%s got %q in generation %d", r.MemberID, res.Assignment, r.Generation)
	}
	if s.stored == nil || s.stored.Generation != r.Generation {
		s.fail("%s got an assignment of generation %d that is not stored", r.MemberID, r.Generation)
	}
}

func (c *simClient) scheduleHeartbeat() {
	epoch := c.epoch
	c.s.after(c.session/3, func() { c.runUnpaused(func() bool { return c.running && c.epoch == epoch }, c.heartbeat) })
}

func (c *simClient) heartbeat() {
	s := c.s
	c.call(fmt.Sprintf("heartbeats as %s generation %d", c.id, c.generation), c.session/3,
		func(_ *effects, respond func(func())) {
			err := s.g.heartbeat(s.now, c.id, c.instance, c.generation)
			s.tracef("  %s: heartbeat: %v", c.name, err)
			respond(func() {
				switch {
				case err == nil && s.rnd.IntN(3) == 0:
					c.commit()
				case err == nil:
					c.epoch++
					c.scheduleHeartbeat()
				case errors.Is(err, ErrUnknownMember), errors.Is(err, ErrFencedInstance):
					c.id = ""
					c.join()
				default:
					c.join()
				}
			})
		}, c.heartbeat)
}

// commit sends an offset commit. It must succeed exactly when the client is a member of the current generation and
// the group is not waiting for assignments.
func (c *simClient) commit() {
	s := c.s
	id, generation := c.id, c.generation
	c.call("commits", c.session/3, func(_ *effects, respond func(func())) {
		err := s.g.checkCommit(s.now, id, c.instance, generation)
		m := s.g.byID[id]
		if may := m != nil && generation == s.g.generation && s.g.state != stateCompleting; may != (err == nil) {
			s.fail("%s commits in %s generation %d: %v", id, s.g.stateName(), s.g.generation, err)
		}
		respond(func() {
			if err != nil {
				c.heartbeat()
				return
			}
			c.epoch++
			c.scheduleHeartbeat()
		})
	}, c.heartbeat)
}
