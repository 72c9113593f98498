package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// resizeScenario adds and removes nodes.
type resizeScenario struct {
	*runner
	stages []string
}

// RunResize grows a standalone node to three and five nodes, and then shrinks the cluster to three.
func RunResize(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	r := &resizeScenario{runner: newRunner(o, layout{hosts: 5, initial: 1, controllers: 3})}
	r.replicas.factors = []int{1, 3}
	return r.execute(ctx, r, newMoveWorkloads())
}

func (r *resizeScenario) play(ctx context.Context) error {
	for _, stage := range []func(context.Context) error{r.formCluster, r.addBrokers, r.removeLast, r.removeLast} {
		before, start := len(r.nodes), time.Now()
		if err := stage(ctx); err != nil {
			return fmt.Errorf("resize from %d nodes: %w", before, err)
		}
		if err := errors.Join(await(ctx, "rebalancing", r.checkBalanced), r.awaitRecovery(ctx)); err != nil {
			return fmt.Errorf("with %d nodes: %w", len(r.nodes), err)
		}
		r.stages = append(r.stages,
			fmt.Sprintf("%d to %d nodes in %.0f s", before, len(r.nodes), time.Since(start).Seconds()))
		logf("%s", r.summary())
	}
	return nil
}

// formCluster restarts the standalone node as one of three, and raises the replication factors.
func (r *resizeScenario) formCluster(ctx context.Context) error {
	all, err := r.assignments(ctx, r.nodes[0])
	err = errors.Join(err, r.nodes[0].terminate(), r.setMembers(3), r.startStopped())
	for _, a := range all {
		if err == nil && a.Shard == 0 && a.Stream != unreplicated && a.TenantID != "$system" {
			err = r.felixctl(ctx, "%s set %s --replication 3", a.Kind, a.Stream)
		}
	}
	return err
}

func (r *resizeScenario) addBrokers(context.Context) error {
	return errors.Join(r.setMembers(r.hosts), r.startStopped())
}

// removeLast drains the last node, waits until it has deleted its logs, and removes it.
func (r *resizeScenario) removeLast(ctx context.Context) error {
	n := r.nodes[len(r.nodes)-1]
	if err := r.manageNode(ctx, http.MethodPost, n.name+"/drain"); err != nil {
		return err
	}
	err := await(ctx, "the drain", func(context.Context) error {
		logs, err := filepath.Glob(filepath.Join(n.dataDir(), "shards", "*", "*"))
		if len(logs) > 0 {
			return fmt.Errorf("logs remain: %q", logs)
		}
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(r.manageNode(ctx, http.MethodDelete, n.name), r.setMembers(len(r.nodes)-1)) // the process exits
}

func (r *resizeScenario) manageNode(ctx context.Context, method, path string) error {
	return await(ctx, method+" "+path, func(ctx context.Context) error {
		_, err := r.request(ctx, method, r.nodes[0].ip+apiPort, "/v1/nodes/"+path, nil)
		return err
	})
}

// checkBalanced returns an error unless every member leads a shard and no shard is moving.
func (r *resizeScenario) checkBalanced(ctx context.Context) error {
	all, err := r.assignments(ctx, r.nodes[0])
	for _, n := range r.nodes {
		if !slices.ContainsFunc(all, func(a apitypes.Assignment) bool { return a.Leader == n.name }) {
			return errors.Join(err, fmt.Errorf("%s leads no shard", n.name))
		}
	}
	return r.checkSettled(ctx)
}

func (r *resizeScenario) summary() string { return strings.Join(r.stages, ", ") }
