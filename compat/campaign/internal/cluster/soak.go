package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// soakRoundPause is how long a round's workloads run before its restart, and again after it.
const soakRoundPause = 45 * time.Second

// soakSettings make segments roll and state expire within minutes. The small budget lets the caches fill during the warm-up.
var soakSettings = []string{
	"FELIX_MEMORY_BUDGET_BYTES=256MiB", "FELIX_DURABLE_SEGMENT_BYTES=1MiB", "FELIX_PRODUCER_EXPIRY_SECONDS=120",
	"FELIX_KAFKA_OFFSETS_RETENTION_MINUTES=2", "FELIX_KAFKA_OFFSETS_RETENTION_CHECK_INTERVAL_MS=10000",
	"FELIX_KAFKA_TRANSACTIONAL_ID_EXPIRATION_MS=120000", "FELIX_HOT_TAIL_BYTES=2MiB",
}

// soakEdits lower the limits that have no setting, and that the server would otherwise take days to reach.
var soakEdits = []campaign.Edit{
	{File: "metadata/names.go", Old: "= 16_384    // deleted", New: "= 128 // deleted"},
	{File: "metadata/systemtopics.go", Old: `"33554432",`, New: `"1048576", "segment.ms": "60000", "delete.retention.ms": "60000",`},
	{File: "metadata/systemtopics.go", Old: `"8388608"`, New: `"1048576"`},
	{File: "broker/metadata.go", Old: "queueSegmentBytes = 8 << 20", New: "queueSegmentBytes = 256 << 10"},
	{File: "server/admin.go", Old: "if loopback {", New: "if true {"}, // serves profiles
}

// soakScenario looks for leaks. Its own workloads run throughout. In each round, further ones create their topics, run
// through a restart, are verified and are deleted. The first node never restarts.
type soakScenario struct {
	*runner
	usage    usageHistory
	restarts map[string]int
	rounds   int
}

// RunSoak runs for o.Rounds minutes, and draws the use of resources in o.Out.
func RunSoak(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	source := newRunner(o, layout{hosts: 1, initial: 1, controllers: 1, hostOffset: 10}).deployment
	s := &soakScenario{runner: newRunner(o, layout{hosts: 3, initial: 3, controllers: 3}), restarts: map[string]int{}}
	s.store, s.env, s.strictLogs = &objectStore{}, soakSettings, true
	dir, err := filepath.Abs(filepath.Join(o.Out, "soak-server"))
	if err := errors.Join(err, os.MkdirAll(dir, 0o750)); err != nil {
		return campaign.Result{}, err
	}
	if s.binary, err = campaign.BuildServer(ctx, dir, soakEdits...); err != nil {
		return campaign.Result{}, err
	}
	result, err := s.execute(ctx, s, map[string]workload{
		"steady": &steadyWorkload{source: source}, "http": &httpWorkload{}, "churn": &churnWorkload{},
		"offsets": &offsetWorkload{}, "owners": &ownerWorkload{}, lockCache: &lockWorkload{},
	})
	result.Skipped = time.Duration(o.Rounds)*time.Minute < minJudgedTime
	err = errors.Join(err, source.checkLogs(), source.close())
	if err == nil && len(result.Violations) == 0 {
		err = os.RemoveAll(source.dir)
	}
	return result, err
}

// newRoundWorkloads returns the workloads whose data would grow without a limit.
func newRoundWorkloads(round int) map[string]workload {
	agents := []openAgent{driver.Rdkafka2, driver.Java, driver.Rdkafka1}
	return map[string]workload{
		"quorum":     &streamWorkload{name: "quorum", replicas: 3, consistency: "Quorum", agents: agents[round%len(agents):][:1]},
		"compaction": newCleanupWorkload("compaction", "Quorum", true),
		tieredStream: newTieredWorkload(),
		"cache":      &cacheWorkload{name: "cache", usesHTTP: true},
		"queue":      &queueWorkload{shareConsumers: 1},
		"ordered":    &orderedWorkload{},
		"transfer":   &transferWorkload{},
		"schedules":  &scheduleWorkload{},
		"ids":        &idWorkload{name: "ids", compacted: round%2 == 1},
	}
}

func (s *soakScenario) play(ctx context.Context) (err error) {
	var sampler loops
	sampler.repeat(ctx, usageInterval, func(ctx context.Context) { s.usage.sample(ctx, s.deployment) })
	for end := time.Now().Add(time.Duration(s.o.Rounds) * time.Minute); err == nil && time.Now().Before(end); s.rounds++ {
		if err = errors.Join(s.round(ctx), s.checkLogs()); err != nil {
			err = fmt.Errorf("round %d: %w", s.rounds+1, err)
		}
		err = errors.Join(err, s.usage.draw(filepath.Join(s.o.Out, "soak.png")), s.saveHeapProfile(ctx))
	}
	sampler.stop()
	logf("the charts are in %s", filepath.Join(s.o.Out, "soak.png"))
	if err != nil {
		return err
	}
	return s.usage.checkGrowth()
}

// saveHeapProfile saves the heap of the node that never restarts. Comparing two rounds locates a leak.
func (s *soakScenario) saveHeapProfile(ctx context.Context) error {
	var profile []byte
	err := await(ctx, "a heap profile", func(ctx context.Context) (err error) {
		profile, err = s.get(ctx, s.nodes[0].ip+metricsPort, "/debug/pprof/heap?gc=1")
		return err
	})
	return errors.Join(err, os.WriteFile(filepath.Join(s.o.Out, fmt.Sprintf("soak-heap-%d.pprof", s.rounds+1)), profile, 0o600))
}

func (s *soakScenario) round(ctx context.Context) error {
	roundCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Closing its own clients ends the publishers and subscriptions of the round.
	s.clients = nil
	for _, n := range s.nodes {
		c, err := s.dialNative(roundCtx, n)
		if err != nil {
			return err
		}
		context.AfterFunc(roundCtx, func() { _ = c.Close() })
		s.clients = append(s.clients, c)
	}
	own := newRoundWorkloads(s.rounds)
	names := slices.Sorted(maps.Keys(own))
	for _, name := range names {
		if err := own[name].start(roundCtx, s.deployment); err != nil {
			return fmt.Errorf("start workload %s: %w", name, err)
		}
		s.workloads[name] = own[name]
	}
	if err := s.restartOneNode(ctx); err != nil {
		return err
	}
	for _, name := range names {
		summary, err := own[name].finish(roundCtx)
		if err != nil {
			return fmt.Errorf("workload %s: %w", name, err)
		}
		logf("  %s: %s", name, summary)
	}
	if len(s.violations()) > 0 {
		return campaign.ErrViolated
	}
	cancel()
	maps.DeleteFunc(s.workloads, func(name string, _ workload) bool { return own[name] != nil })
	return s.deleteRoundData(ctx)
}

// restartOneNode restarts the second or the third node, in turn cleanly and with a kill.
func (s *soakScenario) restartOneNode(ctx context.Context) error {
	if err := errors.Join(harness.Sleep(ctx, soakRoundPause), s.awaitRecovery(ctx)); err != nil {
		return err
	}
	victim := s.nodes[1+s.rounds%2]
	name, stop := "clean restart", victim.terminate
	if s.rounds%4 >= 2 {
		name, stop = "kill", victim.kill
	}
	logf("round %d: %s of %s", s.rounds+1, name, victim.name)
	s.restarts[name]++
	if err := errors.Join(stop(), harness.Sleep(ctx, 2*nodeExpiry), s.startStopped()); err != nil {
		return err
	}
	return errors.Join(s.awaitRecovery(ctx), harness.Sleep(ctx, soakRoundPause))
}

// deleteRoundData deletes the topics and the cache of newRoundWorkloads.
func (s *soakScenario) deleteRoundData(ctx context.Context) error {
	cl, err := s.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	err = deleteTopics(ctx, kadm.NewClient(cl), "quorum", "compaction", tieredStream, jobStream.Name, deadLetterStream.Name,
		orderedStream.Name, transferTopic, copyTopic, "ids")
	return errors.Join(err, deleteTopics(ctx, kadm.NewClient(cl), scheduleTopics...), s.felixctl(ctx, "cache rm cache --yes"))
}

func (s *soakScenario) summary() string {
	return strings.Join([]string{
		fmt.Sprintf("%d minutes, %d rounds (%s)", s.o.Rounds, s.rounds, formatCounts(s.restarts)), s.usage.summary(),
	}, "; ")
}
