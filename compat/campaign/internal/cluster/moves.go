package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// movesPerRound limits the shards that move to one destination at the same time.
	movesPerRound = 3
	// One round in scheduleMoveRounds aims its fault at a shard with schedules.
	scheduleMoveRounds = 3
)

// moveStep is the progress of a move, as far as the metadata shows it.
type moveStep int

const (
	copying     moveStep = iota // the destination is a learner
	handingOver                 // the destination is a replica, and the source still leads
	takingOver                  // the destination leads, and the source is still a replica
	deleting                    // the source has left the replica set
	abandoned                   // the move was cancelled or rolled back
)

func (s moveStep) String() string {
	return [...]string{"copying", "handing-over", "taking-over", "deleting", "abandoned"}[s]
}

// move describes the move of one shard.
type move struct {
	shard               apitypes.ShardName
	source, destination *node
}

func (m move) String() string {
	return fmt.Sprintf("%s/%d from %s to %s", m.shard.Stream, m.shard.Shard, m.source.name, m.destination.name)
}

// stepIn returns the step at which the assignments show the move.
func (m move) stepIn(all []apitypes.Assignment) moveStep {
	switch a := all[slices.IndexFunc(all, func(a apitypes.Assignment) bool { return a.ShardName == m.shard })]; {
	case !slices.Contains(slices.Concat(a.Replicas, a.Target), m.destination.name):
		return abandoned
	case !slices.Contains(a.Replicas, m.destination.name):
		return copying
	case a.Leader == m.source.name:
		return handingOver
	case len(a.Target) > 0:
		return takingOver
	}
	return deleting
}

// moveFault is a fault and the step of a move at which it strikes.
type moveFault struct {
	name   string
	victim string                                      // "source", "destination" or "controller"
	inject func(target) (heal func() error, err error) // nil cancels the move
	step   moveStep
}

func moveFaults() (all []moveFault) {
	for step := range abandoned {
		for _, victim := range []string{"source", "destination", "controller"} {
			all = append(all, moveFault{"kill-" + victim, victim, kill, step},
				moveFault{"pause-" + victim, victim, pause, step}, moveFault{"partition-" + victim, victim, cutPeers, step})
		}
		if step != deleting {
			all = append(all, moveFault{name: "cancel", step: step})
		}
	}
	return all
}

// moveScenario moves shards between four nodes. Each round starts a few moves and aims a fault at the last one.
type moveScenario struct {
	*runner
	faults []moveFault
	stream string // if set, only its shards move

	started                   int
	completed, byName, byStep map[string]int // completed is by stream
}

// RunMoves starts o.Rounds shard moves and disrupts them. It ends with a rolling restart, unless o.Only is set.
func RunMoves(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	only, stream, workloads := o.Only, "", withIDsAndSchedules(newMoveWorkloads())
	if only == longJobsCase {
		only, stream, workloads = "kill", renewedStream.Name, map[string]workload{longJobsCase: newLongJobWorkload()}
	}
	r := &moveScenario{
		runner:    newRunner(o, layout{hosts: 4, initial: 4, controllers: 3}),
		completed: map[string]int{}, byName: map[string]int{}, byStep: map[string]int{},
		faults: slices.DeleteFunc(moveFaults(), func(f moveFault) bool { return !strings.Contains(f.name, only) }),
		stream: stream,
	}
	if len(r.faults) == 0 {
		return campaign.Result{}, errors.New("-only must match a fault")
	}
	r.replicas.factors = []int{1, 3}
	return r.execute(ctx, r, workloads)
}

func (r *moveScenario) play(ctx context.Context) error {
	// Automatic rebalancing would undo the moves.
	if err := errors.Join(r.felixctl(ctx, "placement pause"), await(ctx, "placement", r.checkSettled)); err != nil {
		return err
	}
	random := rand.New(rand.NewPCG(r.o.Seed, 0))
	for deck := []moveFault(nil); r.started < r.o.Rounds; deck = deck[1:] {
		if len(deck) == 0 {
			deck = shuffled(random, r.faults)
		}
		if err := r.playRound(ctx, func() error { return r.round(ctx, random, deck[0]) }); err != nil {
			return fmt.Errorf("move %d, %s while %s: %w", r.started, deck[0].name, deck[0].step, err)
		}
	}
	if r.o.Only != "" {
		return nil
	}
	logf("rolling restart")
	if err := r.restartInTurn(ctx, r.nodes); err != nil {
		return err
	}
	r.byName["rolling-restart"]++
	return r.awaitRecovery(ctx)
}

func (r *moveScenario) round(ctx context.Context, random *rand.Rand, f moveFault) error {
	var moves []move
	var controller *node
	err := await(ctx, "shards to move", func(ctx context.Context) (err error) {
		if moves, err = r.chooseMoves(ctx, random); err == nil {
			controller, err = r.controllerLeader(ctx)
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, m := range moves {
		err := await(ctx, "move "+m.String(), func(ctx context.Context) error {
			return r.startMove(ctx, controller, m.shard, m.destination)
		})
		if err != nil {
			return err
		}
		r.started++
	}
	logf("moves %d/%d: %v", r.started, r.o.Rounds, moves)
	if err := r.disrupt(ctx, random, f, moves[len(moves)-1], controller); err != nil {
		return err
	}
	if err := errors.Join(r.awaitRecovery(ctx), await(ctx, "the moves to end", r.checkSettled)); err != nil {
		return err
	}
	all, err := r.assignments(ctx, controller)
	for _, m := range moves {
		if err == nil && m.stepIn(all) == deleting {
			r.completed[m.shard.Stream]++
		}
	}
	return err
}

// chooseMoves picks a destination and some shards of which it has no replica.
func (r *moveScenario) chooseMoves(ctx context.Context, random *rand.Rand) (moves []move, err error) {
	all, err := r.assignments(ctx, r.nodes[0])
	count, candidates := min(movesPerRound, r.o.Rounds-r.started), shuffled(random, r.nodes)
	all, destination := shuffled(random, all), candidates[0]
	// Only a few shards have schedules, so a short run would otherwise move none of them.
	aimed := slices.IndexFunc(all, func(a apitypes.Assignment) bool { return slices.Contains(scheduleTopics, a.Stream) })
	if aimed >= 0 && r.started/movesPerRound%scheduleMoveRounds == 0 {
		all[0], all[aimed] = all[aimed], all[0]
		free := slices.IndexFunc(candidates, func(n *node) bool { return !slices.Contains(all[0].Replicas, n.name) })
		destination = candidates[max(free, 0)]
	}
	for _, a := range all {
		selected := a.Stream != probeTopic && (r.stream == "" || a.Stream == r.stream)
		if selected && a.Leader != "" && !slices.Contains(a.Replicas, destination.name) {
			moves = append(moves, move{a.ShardName, r.node(a.Leader), destination})
		}
	}
	if len(moves) == 0 {
		return nil, errors.Join(err, fmt.Errorf("%s has all shards", destination.name))
	}
	moves = moves[:min(count, len(moves))]
	slices.Reverse(moves) // the fault is aimed at the last one
	return moves, err
}

// disrupt waits until m reaches f's step, injects the fault and ends it.
func (r *moveScenario) disrupt(ctx context.Context, random *rand.Rand, f moveFault, m move, controller *node) error {
	reached, err := r.awaitStep(ctx, m, f.step, controller)
	if err != nil {
		return err
	}
	r.byName[f.name]++
	r.byStep[reached.String()]++
	if f.inject == nil {
		s := m.shard
		path := fmt.Sprintf("/v1/shard-moves/%s/%s/%s/%d?kind=%s", s.TenantID, s.Namespace, s.Stream, s.Shard, s.Kind)
		_, err := r.request(ctx, http.MethodDelete, controller.ip+apiPort, path, nil)
		logf("  cancel while %s: %v", reached, err) // it may come too late
		return nil
	}
	victim := map[string]*node{"source": m.source, "destination": m.destination, "controller": controller}[f.victim]
	others := slices.DeleteFunc(slices.Clone(r.nodes), func(n *node) bool { return n == victim })
	// Freeze the other nodes, because setting up a partition takes longer than the rest of the move.
	frozen := signalAll(others, syscall.SIGSTOP)
	heal, err := f.inject(target{r.deployment, victim, others, random})
	logf("  %s %s while %s", f.name, victim.name, reached)
	duration := time.Duration(random.Int64N(int64(nodeExpiry / 2)))
	if random.IntN(3) == 0 {
		duration += nodeExpiry * 5 / 4 // the controller marks the victim as down
	}
	err = errors.Join(frozen, err, signalAll(others, syscall.SIGCONT), harness.Sleep(ctx, duration))
	if heal != nil {
		err = errors.Join(err, heal())
	}
	return errors.Join(err, r.startStopped())
}

// awaitStep returns the first step from want onward at which it finds m. It polls without a pause, because a step may
// last only milliseconds.
func (r *moveScenario) awaitStep(ctx context.Context, m move, want moveStep, via *node) (reached moveStep, err error) {
	err = await(ctx, "step "+want.String(), func(ctx context.Context) error {
		for {
			all, err := r.assignments(ctx, via)
			if err != nil {
				return err
			}
			if reached = m.stepIn(all); reached >= want {
				return nil
			}
		}
	})
	return reached, err
}

func (r *moveScenario) summary() string {
	return fmt.Sprintf("%d moves; completed: %s; faults: %s; step before the fault: %s",
		r.started, formatCounts(r.completed), formatCounts(r.byName), formatCounts(r.byStep))
}
