package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// workload is a set of clients that run through all faults and check what they observe.
type workload interface {
	// start creates the workload's resources and starts its clients, which stop when ctx ends at the latest.
	start(ctx context.Context, d *deployment) error
	// progress returns named counters, all of which must increase after a fault.
	progress() map[string]int64
	// check returns the violations so far.
	check() []string
	// finish stops the clients, verifies the final state and returns a summary. check is called once more afterwards.
	finish(ctx context.Context) (string, error)
}

// roundWorkload is a workload that acts before and after each round of faults. A run has at most one.
type roundWorkload interface {
	// surround calls round once.
	surround(ctx context.Context, round func() error) error
}

// clusterThirds divides the workloads of the cluster campaign so that each third costs about the same CPU time.
var clusterThirds = thirds{
	{"quorum", "ids", "offsets", "growth", lockCache, "default-cache", "compaction-leader", "retention-quorum"},
	{tieredStream, "leader", "cache", "ordered", "owners", "default-topic", "compaction-quorum"},
	{"transfer", "schedules", "queue", "rf2", "ids-compacted", "default-stream", "retention-leader"},
}

// newWorkloads returns the workloads of the cluster campaign by name, except for those of withIDsAndSchedules.
func newWorkloads(nodes int) map[string]workload {
	return map[string]workload{
		"quorum": &streamWorkload{
			name: "quorum", replicas: nodes, consistency: "Quorum", agents: []openAgent{driver.Franz, driver.Java},
		},
		"leader":   &streamWorkload{name: "leader", replicas: 3, consistency: "Leader"},
		"rf2":      &streamWorkload{name: "rf2", replicas: 2, agents: []openAgent{driver.Franz}},
		"offsets":  &offsetWorkload{},
		"cache":    &cacheWorkload{name: "cache", usesHTTP: true},
		"queue":    &queueWorkload{shareConsumers: 2},
		"ordered":  &orderedWorkload{},
		"growth":   &growthWorkload{},
		"transfer": &transferWorkload{},
		"owners":   &ownerWorkload{},

		"retention-quorum":  newCleanupWorkload("retention-quorum", "Quorum", false),
		"retention-leader":  newCleanupWorkload("retention-leader", "Leader", false),
		"compaction-quorum": newCleanupWorkload("compaction-quorum", "Quorum", true),
		"compaction-leader": newCleanupWorkload("compaction-leader", "Leader", true),

		lockCache:    &lockWorkload{},
		tieredStream: newTieredWorkload(),

		"default-stream": &streamWorkload{name: "default-stream", defaults: "stream"},
		"default-topic":  &streamWorkload{name: "default-topic", defaults: "topic"},
		"default-cache":  &cacheWorkload{name: "default-cache", defaults: true},
	}
}

// newMoveWorkloads returns the workloads of the scenarios that move shards. All have one or three replicas.
func newMoveWorkloads() map[string]workload {
	return map[string]workload{
		"quorum":     &streamWorkload{name: "quorum", replicas: 3, consistency: "Quorum", agents: []openAgent{driver.Franz}},
		"leader":     &streamWorkload{name: "leader", replicas: 3, consistency: "Leader"},
		unreplicated: &streamWorkload{name: unreplicated, replicas: 1, consistency: "Leader"},
		"offsets":    &offsetWorkload{},
		"cache":      &cacheWorkload{name: "cache"},
		"watch":      &watchWorkload{},
		"queue":      &queueWorkload{},
		"transfer":   &transferWorkload{},
		"owners":     &ownerWorkload{},
	}
}

// withIDsAndSchedules adds the workloads of record IDs and schedules to workloads, and returns it.
func withIDsAndSchedules(workloads map[string]workload) map[string]workload {
	workloads["ids"] = &idWorkload{name: "ids"}
	workloads["ids-compacted"] = &idWorkload{name: "ids-compacted", compacted: true}
	workloads["schedules"] = &scheduleWorkload{}
	return workloads
}

// unreplicated names the stream that has one replica.
const unreplicated = "single"

// counters implements workload.progress. The zero value is ready and safe for concurrent use.
type counters struct {
	mu     sync.Mutex
	counts map[string]int64
}

func (c *counters) add(name string, n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[string]int64{}
	}
	c.counts[name] += n
}

func (c *counters) progress() map[string]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}

// loops is a group of goroutines that each repeat one step.
type loops struct {
	wg      sync.WaitGroup
	cancels []context.CancelFunc
}

// run calls f once, with a context that ends with ctx or when stop is called.
func (l *loops) run(ctx context.Context, f func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	l.cancels = append(l.cancels, cancel)
	l.wg.Go(func() { f(ctx) })
}

// repeat calls step, with a pause before each call, until ctx ends or stop is called.
func (l *loops) repeat(ctx context.Context, pause time.Duration, step func(context.Context)) {
	l.run(ctx, func(ctx context.Context) {
		for harness.Sleep(ctx, pause) == nil {
			step(ctx)
		}
	})
}

func (l *loops) stop() {
	for _, cancel := range l.cancels {
		cancel()
	}
	l.wg.Wait()
}

// recoveryTimeout limits every wait for the cluster. It allows for an overloaded machine.
const recoveryTimeout = time.Minute

// permanentError makes await give up immediately.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// await calls try until it succeeds. After recoveryTimeout it returns the last error.
func await(ctx context.Context, goal string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	var last error
	for {
		err := try(ctx)
		if err == nil || errors.As(err, new(permanentError)) {
			return err
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if harness.Sleep(ctx, 100*time.Millisecond) != nil {
			return fmt.Errorf("timed out waiting for %s: %w", goal, last)
		}
	}
}

const timeFormat = "15:04:05.000"

// logf prints a line with a timestamp, for comparison with the server logs.
func logf(format string, args ...any) {
	fmt.Println(time.Now().UTC().Format(timeFormat), fmt.Sprintf(format, args...))
}
