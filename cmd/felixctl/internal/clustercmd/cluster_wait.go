package clustercmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/units"
)

// The values of "cluster status --wait".
const (
	goalHealthy = "healthy"
	goalInSync  = "in-sync"
)

const (
	defaultWaitTimeout = 10 * time.Minute
	waitPollInterval   = 500 * time.Millisecond
	// waitRequestTimeout limits each request during a wait, so that one unresponsive node does not use up the time.
	waitRequestTimeout = 10 * time.Second
	// maxListedObstacles limits the reasons in a progress line or an error.
	maxListedObstacles = 3
)

// obstacles returns the reasons why the cluster has not reached goal, the most basic one first.
func (s *ClusterStatus) obstacles(goal string) (reasons []string) {
	count := func(n int, noun string) {
		if n > 0 {
			reasons = append(reasons, units.CountNoun(n, noun))
		}
	}
	if s.ControlPlane != "ready" {
		reasons = append(reasons, "the control plane is "+s.ControlPlane)
	}
	for _, name := range s.Nodes.Down {
		reasons = append(reasons, name+" is down")
	}
	count(s.Shards.Leaderless, "offline partition")
	count(s.Shards.UnderReplicated, "under-replicated partition")
	count(s.Shards.Faulty, "storage fault")
	if goal == goalHealthy {
		count(s.Shards.Unplaceable, "unplaceable partition")
		return append(reasons, s.Problems...)
	}
	for _, n := range s.Nodes.Items {
		if n.CatchingUp {
			reasons = append(reasons, n.NodeID+" is catching up")
		}
		if n.Stopping {
			reasons = append(reasons, n.NodeID+" is shutting down")
		}
	}
	for _, name := range s.joining {
		reasons = append(reasons, name+" does not vote yet")
	}
	return reasons
}

func describeObstacles(reasons []string) string {
	if more := len(reasons) - maxListedObstacles; more > 0 {
		return fmt.Sprintf("%s; and %d more", strings.Join(reasons[:maxListedObstacles], "; "), more)
	}
	return strings.Join(reasons, "; ")
}

// waitForCluster runs "cluster status --wait". It prints the last status, also after a timeout.
func (a *app) waitForCluster(cmd *cobra.Command, goal string) error {
	if goal != goalHealthy && goal != goalInSync {
		return cli.UsageErrorf("invalid --wait=%s: expected %s or %s", cli.EscapeUnprintable(goal), goalHealthy, goalInSync)
	}
	limit := defaultWaitTimeout
	if cmd.Flags().Changed("timeout") {
		limit = a.Timeout
	}
	a.Timeout = min(a.Timeout, waitRequestTimeout)
	ctx, cancel := context.WithTimeout(cmd.Context(), limit)
	defer cancel()
	var s *ClusterStatus
	c, err := a.awaitControlClient(ctx, cmd)
	if err == nil {
		defer c.Close()
		s, err = a.pollStatus(ctx, c, goal)
	}
	if cmd.Context().Err() != nil {
		return cmd.Context().Err()
	}
	timedOut := fmt.Sprintf("timed out after %s waiting for the cluster to be %s", limit, goal)
	switch {
	case err != nil && ctx.Err() != nil:
		return cli.WithOp(timedOut, err)
	case err != nil:
		return err
	}
	if err := a.printStatus(s); err != nil {
		return err
	}
	if reasons := s.obstacles(goal); len(reasons) > 0 {
		return fmt.Errorf("%s: %s", timedOut, describeObstacles(reasons))
	}
	return nil
}

// awaitControlClient resolves the settings and creates a client. If they depend on a development node that has not
// started, it waits for that node.
func (a *app) awaitControlClient(ctx context.Context, cmd *cobra.Command) (c *cli.ControlClient, err error) {
	line := a.NewStatusLine()
	defer line.Close()
	for flags := a.Settings; ; a.Settings = flags {
		if err = a.ResolveSettings(cmd); err == nil {
			c, err = a.NewControlClient()
		}
		if !a.NeedsDevelopmentNode(cmd, err) {
			return c, err
		}
		line.Set("waiting for a development node: " + err.Error())
		if await.Sleep(ctx, waitPollInterval) != nil {
			return nil, cli.WithStatus(cli.ExitUnreachable, err)
		}
	}
}

// isTLSMismatch reports whether err shows that the TLS settings do not fit the server, which waiting does not change.
func isTLSMismatch(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.Is(err, http.ErrSchemeMismatch)
}

// pollStatus repeats getClusterStatus until the cluster has reached goal, an error is permanent, or ctx ends. It
// returns the result of the last attempt.
func (a *app) pollStatus(ctx context.Context, c *cli.ControlClient, goal string) (*ClusterStatus, error) {
	line := a.NewStatusLine()
	defer line.Close()
	var last *ClusterStatus
	var lastErr error
	for {
		s, err := getClusterStatus(ctx, c)
		hasResult := last != nil || lastErr != nil
		if err != nil && ctx.Err() != nil && hasResult {
			return last, lastErr // the deadline interrupted this attempt, so its error says nothing about the cluster
		}
		last, lastErr = s, err
		switch status := cli.ExitStatusOf(err); {
		case err == nil && len(s.obstacles(goal)) == 0:
			return s, nil
		case err == nil:
			line.Set("waiting: " + describeObstacles(s.obstacles(goal)))
		case status == cli.ExitRejected || status == cli.ExitUsage || isTLSMismatch(err):
			return nil, err
		default:
			line.Set("waiting: " + err.Error())
		}
		if await.Sleep(ctx, waitPollInterval) != nil {
			return last, lastErr
		}
		if err != nil || s.ControlPlane != "ready" {
			c.ChooseAgain() // this node may be stopping, or cut off from the others
		}
	}
}
