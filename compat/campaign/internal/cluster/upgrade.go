package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const finalizeDenseCommand = "features finalize dense_offsets --yes"

// upgradeScenario follows docs/guides/upgrade.md.
type upgradeScenario struct {
	*runner
	previous, current string // server binaries
	restarts          int
	passed            []string
}

// RunUpgrade upgrades three nodes from o.Previous, or else from the current build to itself. It rolls them back on the
// way, and finalizes a feature.
func RunUpgrade(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	previous, err := filepath.Abs(cmp.Or(o.Previous, campaign.FelixBinary()))
	if err != nil {
		return campaign.Result{}, err
	}
	r := &upgradeScenario{runner: newRunner(o, layout{hosts: 3, initial: 3, controllers: 3})}
	r.previous, r.current, r.binary = previous, campaign.FelixBinary(), previous
	r.replicas.factors, r.offsetGaps = []int{1, 3}, true
	return r.execute(ctx, r, newMoveWorkloads())
}

func (r *upgradeScenario) play(ctx context.Context) error {
	for _, stage := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"upgraded", func(ctx context.Context) error { return r.restartAll(ctx, (*node).terminate, r.current) }},
		{"rollback after a kill", func(ctx context.Context) error { return r.restartAll(ctx, (*node).kill, r.previous) }},
		{"upgraded again", func(ctx context.Context) error { return r.restartAll(ctx, (*node).terminate, r.current) }},
		{"dense offsets", r.finalizeDenseOffsets},
		{"shard move", r.moveOldShard},
	} {
		err := stage.run(ctx)
		if err == nil {
			err = r.awaitRecovery(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", stage.name, err)
		}
		r.passed = append(r.passed, stage.name)
		logf("passed: %s", stage.name)
	}
	return nil
}

// restart stops n if it runs, starts it with binary and waits for the guide's health checks.
func (r *upgradeScenario) restart(ctx context.Context, n *node, binary string) error {
	if n.process != nil {
		if err := n.terminate(); err != nil {
			return err
		}
	}
	return r.startAll(ctx, binary, n)
}

// launch starts a stopped node with binary.
func (r *upgradeScenario) launch(n *node, binary string) error {
	logf("starting %s with %s", n.name, binary)
	n.binary = binary
	r.restarts++
	return n.start()
}

// startAll starts stopped nodes with binary and waits for the guide's health checks.
func (r *upgradeScenario) startAll(ctx context.Context, binary string, nodes ...*node) error {
	for _, n := range nodes {
		if err := r.launch(n, binary); err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := r.awaitReady(ctx, n); err != nil {
			return err
		}
	}
	err := await(ctx, "a healthy status", func(ctx context.Context) error {
		out, err := r.felixctlOn(ctx, nodes[0], "cluster status")
		if err == nil && !strings.Contains(strings.Join(strings.Fields(out), " "), "cluster healthy") {
			return errors.New(out)
		}
		return err
	})
	if err != nil {
		return err
	}
	return r.awaitRecovery(ctx)
}

// restartAll stops the whole cluster and starts it with binary. It then changes the metadata through each node.
func (r *upgradeScenario) restartAll(ctx context.Context, stop func(*node) error, binary string) error {
	for _, n := range r.nodes {
		if err := stop(n); err != nil {
			return err
		}
	}
	if err := r.startAll(ctx, binary, r.nodes...); err != nil {
		return err
	}
	for _, n := range r.nodes {
		for _, kind := range []string{"stream", "cache"} {
			line := fmt.Sprintf("%s create %s-%d --durable --replication 3 --consistency Quorum", kind, n.name, r.restarts)
			err := await(ctx, line, func(ctx context.Context) error {
				_, err := r.felixctlOn(ctx, n, line)
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	return r.createTopic(ctx, fmt.Sprint("topic-", r.restarts), 1, 3)
}

// finalizeDenseOffsets requires that leader changes no longer use offsets of a topic that the previous release wrote.
func (r *upgradeScenario) finalizeDenseOffsets(ctx context.Context) error {
	if err := errors.Join(r.felixctl(ctx, finalizeDenseCommand), r.probe(ctx, nil)); err != nil {
		return err
	}
	before, err := r.sumProbeOffsets(ctx)
	if err != nil {
		return err
	}
	for _, n := range r.nodes {
		if err := errors.Join(n.kill(), r.restart(ctx, n, r.current)); err != nil {
			return err
		}
	}
	after, err := r.sumProbeOffsets(ctx)
	if err == nil && after != before {
		err = fmt.Errorf("the end offsets of an idle topic changed by %d", after-before)
	}
	return err
}

// sumProbeOffsets returns the sum of the end offsets of probeTopic.
func (r *upgradeScenario) sumProbeOffsets(ctx context.Context) (sum int64, err error) {
	cl, err := r.dialKafka()
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	var ends kadm.ListedOffsets
	err = await(ctx, "the end offsets", func(ctx context.Context) (err error) {
		ends, err = kadm.NewClient(cl).ListEndOffsets(ctx, probeTopic)
		return errors.Join(err, ends.Error())
	})
	ends.Each(func(end kadm.ListedOffset) { sum += end.Offset })
	return sum, err
}

// moveOldShard moves a shard that the previous release created.
func (r *upgradeScenario) moveOldShard(ctx context.Context) error {
	if r.workloads[unreplicated] == nil {
		return nil
	}
	for _, n := range r.nodes[:2] { // the shard may already be on one of them
		if err := await(ctx, "a move", func(ctx context.Context) error { return r.moveTo(ctx, n) }); err != nil {
			return err
		}
	}
	return nil
}

// moveTo returns nil if n leads the first unreplicated shard, and otherwise requests its move.
func (r *upgradeScenario) moveTo(ctx context.Context, n *node) error {
	all, err := r.assignments(ctx, n)
	if slices.ContainsFunc(all, func(a apitypes.Assignment) bool {
		return a.Stream == unreplicated && a.Shard == 0 && a.Leader == n.name
	}) {
		return r.checkSettled(ctx)
	}
	out, moveErr := r.felixctlOn(ctx, n, "placement move default default "+unreplicated+" 0 "+n.name)
	return errors.Join(err, moveErr, fmt.Errorf("%s does not lead the shard yet: %s", n.name, out))
}

func (r *upgradeScenario) summary() string {
	return fmt.Sprintf("%d restarts; passed: %s", r.restarts, strings.Join(r.passed, "; "))
}
