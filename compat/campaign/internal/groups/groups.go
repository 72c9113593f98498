package groups

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

const (
	groupsTopic      = "campaign.groups"
	groupsPartitions = 6 // one more than the maximum group size
	// The producer's rate is high enough to keep every member supplied with records.
	recordsPerSecond = 300
	recordBytes      = 120
	// stabilizeTimeout limits the wait for all groups to become stable. The checker's limits expire first.
	stabilizeTimeout = 2 * maxStall
	checkInterval    = 100 * time.Millisecond
	// offsetPollInterval is how often the observer fetches all committed offsets.
	offsetPollInterval = 200 * time.Millisecond
	offsetFetchTimeout = 5 * time.Second
)

// runner holds the state of one run of the campaign.
type runner struct {
	o         campaign.Options
	dir       string
	state     *savedState
	log       *campaign.Checker // checks the producer's records and collects all violations
	check     *groupChecker
	counters  counters
	server    harness.Server
	addr      string // server address, constant across restarts
	producers *campaign.Producers
	observer  *kgo.Client // fetches committed offsets

	live     [][]bool // by group: the slots occupied after the current round
	members  [][]*groupMember
	departed []*groupMember // left or crashed; their clients may not be closed yet
	joins    int            // makes client ids unique
}

// Run kills the server o.Rounds times while ten consumer groups are active.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	g := &runner{o: o, dir: filepath.Join(o.Out, fmt.Sprintf("groups-%d", o.Seed))}
	err := g.open(ctx)
	if err == nil {
		err = g.run(ctx)
	}
	if errors.Is(err, campaign.ErrViolated) {
		err = nil // the violations are reported in the result
	}
	err = errors.Join(err, g.finish(ctx, err == nil))
	var v campaign.Result
	if g.state != nil {
		v = campaign.Result{Summary: g.state.Totals.String(), Violations: g.log.Failures()}
	}
	if ctx.Err() == nil && err == nil && len(v.Violations) == 0 {
		return v, os.RemoveAll(g.dir)
	}
	if ctx.Err() == nil {
		fmt.Println("data directory and log are kept in", g.dir)
		if removeErr := os.Remove(filepath.Join(g.dir, "state.json")); !errors.Is(removeErr, os.ErrNotExist) {
			err = errors.Join(err, removeErr)
		}
	}
	return v, err
}

// open restores the state of an interrupted run, if any, and starts the server.
func (g *runner) open(ctx context.Context) error {
	id, err := campaign.ServerVersion()
	if err != nil {
		return err
	}
	s := &savedState{}
	found, err := campaign.ReadState(g.dir, s)
	if err != nil {
		return err
	}
	found = found && s.Commit == id
	if found {
		fmt.Printf("resuming after %s\n", s.Totals)
		g.state, g.log = s, campaign.RestoreChecker(s.Checkpoint, s.Next)
	} else {
		if err := os.RemoveAll(g.dir); err != nil {
			return err
		}
		g.state, g.log = &savedState{Commit: id, Totals: totals{Churn: map[churnAction]int{}}}, campaign.NewChecker()
	}
	g.check = newGroupChecker(groupCount, groupsPartitions, g.log.Failf)
	if err := os.MkdirAll(g.dir, 0o755); err != nil {
		return err
	}
	if g.producers, err = campaign.OpenProducers(ctx, driver.Franz); err != nil {
		return err
	}
	mode := g.o.FsyncMode()
	fmt.Printf("fsync mode %s, seed %d, in %s\n", mode, g.o.Seed, g.dir)
	if g.server, err = harness.FromEnv(harness.Options{
		Dir:      g.dir,
		FelixEnv: []string{"FELIX_DURABLE_FSYNC_MODE=" + mode, g.o.CoresEnv(1)},
	}); err != nil {
		return err
	}
	if g.server.DataDir() == "" {
		return harness.ErrRemote
	}
	if err := g.server.Start(ctx); err != nil {
		return err
	}
	g.addr = g.server.Addr()
	if g.observer, err = campaign.Dial(g.addr); err != nil {
		return err
	}
	if !found {
		if err := campaign.CreateTopic(ctx, g.addr, groupsTopic, groupsPartitions); err != nil {
			return err
		}
	}
	// Wait for the coordinator to load before applying the liveness limits.
	committed, err := g.committed(ctx)
	for deadline := time.Now().Add(campaign.StartTimeout); err != nil &&
		time.Now().Before(deadline); committed, err = g.committed(ctx) {
		if err := harness.Sleep(ctx, offsetPollInterval); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	if found {
		g.check.restore(s.Groups, committed)
	}
	return nil
}

// run starts the producer and the members, performs the kills and drains the groups.
func (g *runner) run(ctx context.Context) error {
	g.check.serverUp(time.Now())
	g.state.Generation++
	err := g.producers.Start(ctx, g.addr, groupsTopic, groupsPartitions, g.state.Generation,
		min(g.o.Rate, recordsPerSecond), recordBytes, g.log)
	if err == nil {
		err = g.startMembers()
	}
	if err != nil {
		return err
	}
	watchCtx, stop := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	watchers.Go(func() { every(watchCtx, checkInterval, func() { g.check.checkTimeouts(time.Now()) }) })
	watchers.Go(func() {
		// Errors are expected while the server is down.
		every(watchCtx, offsetPollInterval, func() { _ = g.checkOffsets(watchCtx) })
	})
	err = g.awaitStable(ctx)
	for err == nil && g.state.Totals.Kills < g.o.Rounds {
		err = g.round(ctx)
	}
	if err == nil {
		err = g.drain(ctx)
	}
	stop()
	watchers.Wait()
	g.updateTotals()
	return err
}

// every calls f once per interval until ctx is done.
func every(ctx context.Context, interval time.Duration, f func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			f()
		case <-ctx.Done():
			return
		}
	}
}

// startMembers starts the initial members, or those that were running when the run was interrupted.
func (g *runner) startMembers() error {
	for i := range groupCount {
		live := make([]bool, slotsPerGroup)
		live[0], live[2], live[3] = true, true, true
		if i < len(g.state.Groups) {
			live = slices.Clone(g.state.Groups[i].Live)
		}
		g.live = append(g.live, live)
		g.members = append(g.members, make([]*groupMember, slotsPerGroup))
		for slot, taken := range live {
			if taken {
				if err := g.join(i, slot); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// groupBalancers lists the assignors given to the groups round-robin, alternating eager and cooperative.
var groupBalancers = []func() kgo.GroupBalancer{
	kgo.RangeBalancer, kgo.CooperativeStickyBalancer, kgo.StickyBalancer,
	kgo.CooperativeStickyBalancer,
}

// join starts a member in the given slot of a group.
func (g *runner) join(group, slot int) error {
	g.joins++
	o := memberOptions{
		addr: g.addr, topic: groupsTopic, group: group, name: fmt.Sprintf("member-%d-%d-%d", group+1, slot, g.joins),
		balancer: groupBalancers[group%len(groupBalancers)](),
	}
	if slot < staticSlots {
		o.instance = fmt.Sprintf("static-%d-%d", group+1, slot)
	}
	m, err := startMember(o, g.check, &g.counters)
	g.members[group][slot] = m
	return err
}

// round kills and restarts the server during membership churn, then checks the groups once they are stable.
func (g *runner) round(ctx context.Context) error {
	t := &g.state.Totals
	random := rand.New(rand.NewPCG(g.o.Seed, uint64(t.Kills)))
	steps := planChurn(random, g.live)
	killAt := 300*time.Millisecond + time.Duration(random.Int64N(int64(churnSpan-500*time.Millisecond)))
	began := time.Now()
	var wg sync.WaitGroup
	var churnErr error
	wg.Go(func() { churnErr = g.churn(ctx, began, steps) })
	how, err := g.kill(ctx, random, killAt)
	wg.Wait()
	if err = errors.Join(err, churnErr); err != nil {
		return err
	}
	churned := time.Now()
	if err := g.producers.AwaitProgress(ctx, g.producers.AckCounts(), campaign.ProgressTimeout); err != nil {
		return fmt.Errorf("after kill %d: %w", t.Kills, err)
	}
	if err := g.awaitStable(ctx); err != nil {
		return err
	}
	rested := time.Since(churned)
	if err := g.checkCommitsRejected(g.staleCommits()); err != nil {
		return fmt.Errorf("after kill %d: %w", t.Kills, err)
	}
	g.departed = slices.DeleteFunc(g.departed, (*groupMember).ended)
	if err := g.readAll(ctx); err != nil {
		return fmt.Errorf("after kill %d: %w", t.Kills, err)
	}
	g.updateTotals()
	fmt.Printf("kill %3d/%d after %4d ms%s; %d membership changes, stable after %v, round %v; "+
		"%d commits, %d records consumed, longest without owner %v\n",
		t.Kills, g.o.Rounds, killAt.Milliseconds(), how, len(steps), rested.Round(time.Millisecond),
		time.Since(began).Round(100*time.Millisecond),
		t.Commits, t.Consumed, time.Duration(t.UnownedMS)*time.Millisecond)
	if len(g.log.Failures()) > 0 {
		return campaign.ErrViolated
	}
	return g.save()
}

func (g *runner) save() error {
	s := g.state
	s.Checkpoint, s.Next = g.log.Snapshot()
	s.Groups = g.check.save()
	for i := range s.Groups {
		s.Groups[i].Live = slices.Clone(g.live[i])
	}
	return campaign.WriteState(g.dir, s)
}

// churn applies each step at its scheduled time.
func (g *runner) churn(ctx context.Context, began time.Time, steps []churnStep) error {
	for _, s := range steps {
		if err := harness.Sleep(ctx, max(time.Until(began.Add(s.at)), 0)); err != nil {
			return err
		}
		g.state.Totals.Churn[s.action]++
		m := g.members[s.group][s.slot]
		switch s.action {
		case churnJoin:
			if err := g.join(s.group, s.slot); err != nil {
				return err
			}
			continue
		case churnDisconnect, churnReconnect:
			m.setDisconnected(s.action == churnDisconnect)
			continue
		case churnLeave:
			m.leave()
		case churnCrash:
			m.crash()
		}
		g.members[s.group][s.slot] = nil
		g.departed = append(g.departed, m)
	}
	return nil
}

// kill kills and restarts the server. It sometimes adds a clean restart first, or more kills during start-up. after is
// the delay before the kill, and how describes the additions for the progress log.
func (g *runner) kill(ctx context.Context, random *rand.Rand, after time.Duration) (how string, err error) {
	t := &g.state.Totals
	if random.Float64() < campaign.CleanRestartChance {
		g.check.serverDown()
		if err := campaign.StopCleanly(g.server); err != nil {
			return "", fmt.Errorf("clean stop: %w", err)
		}
		if err := g.start(ctx); err != nil {
			return "", err
		}
		t.CleanStops++
		how = ", and a clean restart before"
	}
	if err := harness.Sleep(ctx, after); err != nil {
		return "", err
	}
	if err := campaign.CheckAlive(g.server); err != nil {
		return "", err
	}
	g.check.serverDown()
	if err := g.server.Kill(); err != nil {
		return "", err
	}
	t.Kills++
	if err := g.verify(ctx); err != nil {
		return "", err
	}
	if err := harness.Sleep(ctx, time.Duration(random.Int64N(int64(1500*time.Millisecond)))); err != nil {
		return "", err
	}
	for random.Float64() < campaign.StartupKillChance && t.Kills < g.o.Rounds {
		after := campaign.StartupKillDelay(random)
		if err := campaign.StartAndKill(ctx, g.server, after); err != nil {
			return "", err
		}
		t.Kills++
		t.StartKills++
		how += fmt.Sprintf(", again after %v of starting", after.Round(time.Millisecond))
		if err := g.verify(ctx); err != nil {
			return "", err
		}
	}
	return how, g.start(ctx)
}

// start starts the stopped server.
func (g *runner) start(ctx context.Context) error {
	startCtx, cancel := context.WithTimeout(ctx, campaign.StartTimeout)
	defer cancel()
	if err := g.server.Restart(startCtx); err != nil {
		return fmt.Errorf("restart after kill %d: %w", g.state.Totals.Kills, err)
	}
	g.check.serverUp(time.Now())
	return nil
}

// verify checks that the killed server's data is clean or repairable.
func (g *runner) verify(ctx context.Context) error {
	if g.server.Kind() != harness.Felix || !g.o.Verify {
		return nil
	}
	code, out, _, err := campaign.VerifyLog(ctx, g.server.DataDir())
	switch {
	case err != nil:
		return err
	case code == campaign.VerifyClean:
		g.state.Totals.Clean++
	case code == campaign.VerifyRepair:
		g.state.Totals.Repaired++
	default:
		return fmt.Errorf("felix log verify: exit %d after a kill\n%s", code, out)
	}
	return nil
}

// awaitStable waits until every partition has one owner in each group and every member makes progress.
func (g *runner) awaitStable(ctx context.Context) error {
	return g.await(ctx, "stable", g.check.unstableReasons)
}

// await polls waiting until it returns an empty list. It fails on a violation or after stabilizeTimeout.
func (g *runner) await(ctx context.Context, what string, waiting func() []string) error {
	deadline := time.Now().Add(stabilizeTimeout)
	for {
		left := waiting()
		if len(left) == 0 {
			return nil
		}
		if len(g.log.Failures()) > 0 {
			return campaign.ErrViolated
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("not %s within %v: %v", what, stabilizeTimeout,
				left[:min(len(left), campaign.MaxViolations)])
		}
		if err := harness.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// readAll verifies the log, waits for all groups to consume it, and checks their committed offsets.
func (g *runner) readAll(ctx context.Context) error {
	if err := campaign.CheckNewRecords(ctx, g.addr, groupsTopic, g.log); err != nil {
		return err
	}
	ends := g.ends()
	if err := g.await(ctx, "caught up", func() []string { return g.check.lagging(ends) }); err != nil {
		return err
	}
	return g.checkOffsets(ctx)
}

// ends returns the offset up to which each partition has been verified.
func (g *runner) ends() map[int32]int64 {
	ends, _ := g.log.Snapshot()
	return ends
}

// committed fetches the committed offsets of all groups. A partition without a commit has offset -1.
func (g *runner) committed(ctx context.Context) (map[string][]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, offsetFetchTimeout)
	defer cancel()
	var names []string
	for _, w := range g.check.groups {
		names = append(names, w.name)
	}
	out := map[string][]int64{}
	for name, res := range kadm.NewClient(g.observer).FetchManyOffsets(ctx, names...) {
		if res.Err != nil {
			return nil, fmt.Errorf("committed offsets of %s: %w", name, res.Err)
		}
		at := make([]int64, groupsPartitions)
		for p := range at {
			at[p] = -1
			if o, ok := res.Fetched.Lookup(groupsTopic, int32(p)); ok {
				if o.Err != nil {
					return nil, fmt.Errorf("committed offset of %s partition %d: %w", name, p, o.Err)
				}
				at[p] = o.At
			}
		}
		out[name] = at
	}
	if len(out) != len(names) {
		return nil, fmt.Errorf("asked for the committed offsets of %d groups, got %d", len(names), len(out))
	}
	return out, nil
}

// checkOffsets fetches all committed offsets and checks that none has moved backwards.
func (g *runner) checkOffsets(ctx context.Context) error {
	commitFloors := map[string][]int64{}
	for _, w := range g.check.groups {
		commitFloors[w.name] = g.check.commitFloors(w)
	}
	committed, err := g.committed(ctx)
	if err != nil {
		return err
	}
	g.counters.fetches.Add(1)
	for _, w := range g.check.groups {
		for p, at := range committed[w.name] {
			g.check.checkFetchedOffset(w, int32(p), at, commitFloors[w.name][p])
		}
	}
	return nil
}

// updateTotals moves the checkers' counts into the totals.
func (g *runner) updateTotals() {
	t := &g.state.Totals
	acks, _ := g.log.TakeCounts()
	t.Acks += acks
	t.Lost += g.counters.lostCommits.Swap(0)
	t.Rejected += g.counters.rejectedCommits.Swap(0)
	t.Fetches += g.counters.fetches.Swap(0)
	c := g.check
	c.mu.Lock()
	defer c.mu.Unlock()
	t.Consumed += c.consumed
	t.Repeated += c.repeated
	t.Commits += c.commits
	t.Assignments += c.assignments
	c.consumed, c.repeated, c.commits, c.assignments = 0, 0, 0, 0
	t.UnownedMS = max(t.UnownedMS, c.longestUnowned.Milliseconds())
	t.SilenceMS = max(t.SilenceMS, c.longestStall.Milliseconds())
}

// drain stops the producer, waits until all groups have committed every record, and checks that the offsets survive
// all members leaving.
func (g *runner) drain(ctx context.Context) error {
	sent, err := g.producers.Stop()
	if err != nil {
		return err
	}
	if err := g.readAll(ctx); err != nil {
		return err
	}
	for name, counts := range sent {
		g.log.CheckComplete(name, counts)
	}
	ends := g.ends()
	if err := g.await(ctx, "committed", func() []string { return g.check.uncommitted(ends) }); err != nil {
		return err
	}
	for _, group := range g.members {
		for slot, m := range group {
			if m != nil {
				m.leave()
				g.departed, group[slot] = append(g.departed, m), nil
			}
		}
	}
	for _, m := range g.departed {
		if err := m.await(ctx, stabilizeTimeout); err != nil {
			return err
		}
	}
	if err := g.checkOffsets(ctx); err != nil {
		return err
	}
	if len(g.log.Failures()) > 0 {
		return campaign.ErrViolated
	}
	fmt.Printf("%d groups consumed and committed up to %v\n", groupCount, ends)
	return nil
}

// finish stops the clients and the server. If the campaign passed, it also checks that the shutdown was clean.
func (g *runner) finish(ctx context.Context, passed bool) error {
	for _, group := range g.members {
		for _, m := range group {
			if m != nil {
				m.crash()
			}
		}
	}
	if g.observer != nil {
		g.observer.Close()
	}
	var err error
	if g.server != nil {
		err = g.server.Stop()
		if passed && err == nil && g.server.Kind() == harness.Felix && g.o.Verify {
			g.log.CheckCleanShutdown(ctx, g.server)
		}
	}
	if g.producers != nil {
		err = errors.Join(err, g.producers.CloseIfIdle())
	}
	return err
}
