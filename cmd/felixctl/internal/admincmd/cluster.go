package admincmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/controller/api/apitypes"
)

// ClusterStatus is the output of "cluster status".
type ClusterStatus struct {
	Healthy      bool   `json:"healthy"`
	ControlPlane string `json:"control_plane"` // "ready", or "not ready" with the reason
	Nodes        struct {
		Total    int      `json:"total"`
		Live     int      `json:"live"`
		Draining int      `json:"draining"`
		Down     []string `json:"down"`
	} `json:"nodes"`
	Shards struct {
		Total           int                    `json:"total"`
		Leaderless      int                    `json:"leaderless"` // no leader, or the leader is down
		UnderReplicated int                    `json:"under_replicated"`
		Unplaceable     int                    `json:"unplaceable"`
		Faulty          int                    `json:"faulty"` // offline, read-only or damaged
		Faults          []apitypes.ShardFault  `json:"faults,omitempty"`
		Examples        []apitypes.Replication `json:"examples"` // first few under-replicated shards
	} `json:"shards"`
	Moves  int  `json:"moves"`
	Paused bool `json:"placement_paused"`
}

// maxStatusExamples is the maximum number of under-replicated shards that "cluster status" lists.
const maxStatusExamples = 10

func (a *app) clusterCommand() *cobra.Command {
	status := &cobra.Command{
		Use: "status", Short: "Show a summary of cluster health", Args: cli.NoArgs,
		Example: "  felixctl cluster status -o json",
		Long: `Show control plane readiness, node liveness, shard moves in progress, and the number of leaderless,
under-replicated and unplaceable shards. Shards with a storage fault are listed by name.

The exit status is 0 even if the cluster is unhealthy. Check the first line of the output, or the
"healthy" field in JSON.`,
		RunE: a.withControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			s, err := getClusterStatus(ctx, c)
			if err != nil {
				return err
			}
			return a.printStatus(s)
		}),
	}
	return cli.ParentCommand("cluster", "Show cluster-wide status", nil, status)
}

func getClusterStatus(ctx context.Context, c *cli.ControlClient) (*ClusterStatus, error) {
	s := &ClusterStatus{ControlPlane: "ready"}
	s.Nodes.Down, s.Shards.Examples = []string{}, []apitypes.Replication{}
	err := c.Do(ctx, http.MethodGet, "/v1/system/ready", nil, nil)
	var serverErr *cli.APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusServiceUnavailable {
		s.ControlPlane = "not ready: " + serverErr.Message
	} else if err != nil {
		return nil, err
	}
	live, err := countNodes(ctx, c, s)
	if err != nil {
		return nil, cli.WithOp("nodes", err)
	}
	if s.Shards.Total, err = countItems(ctx, c, cli.ShardsPath(c)); err != nil {
		return nil, cli.WithOp("shards", err)
	}
	for row, err := range listReplication(ctx, c, true) {
		if err != nil {
			return nil, cli.WithOp("shards", err)
		}
		s.Shards.UnderReplicated++
		if !live[row.Leader] {
			s.Shards.Leaderless++
		}
		if len(s.Shards.Examples) < maxStatusExamples {
			s.Shards.Examples = append(s.Shards.Examples, row)
		}
	}
	for row, err := range cli.ListItems[apitypes.PlanEntry](ctx, c, cli.JoinPath("v1", "placement", "plan"), nil) {
		if err != nil {
			return nil, cli.WithOp("placement", err)
		}
		if row.Action == actionUnplaceable {
			s.Shards.Unplaceable++
		}
	}
	var report apitypes.ReplicationPage
	if err := c.Do(ctx, http.MethodGet, "/v1/placement/replication?under_replicated=true", nil, &report); err != nil {
		return nil, cli.WithOp("shards", err)
	}
	s.Shards.Faulty, s.Shards.Faults = report.Faulty, report.Faults
	moves, err := listMoves(ctx, c)
	if err != nil {
		return nil, cli.WithOp("moves", err)
	}
	s.Moves, s.Paused = len(moves.Items), moves.Paused
	sh := &s.Shards
	s.Healthy = s.ControlPlane == "ready" && len(s.Nodes.Down) == 0 &&
		sh.Leaderless+sh.UnderReplicated+sh.Unplaceable+sh.Faulty == 0
	return s, nil
}

// countNodes fills in s.Nodes and returns the set of nodes that are live or draining.
func countNodes(ctx context.Context, c *cli.ControlClient, s *ClusterStatus) (live map[string]bool, err error) {
	live = map[string]bool{}
	for n, err := range cli.ListItems[apitypes.PlacedNode](ctx, c, nodesPath(c), nil) {
		if err != nil {
			return nil, err
		}
		s.Nodes.Total++
		switch n.Node.Status.Lifecycle {
		case lifecycleLive:
			s.Nodes.Live++
			live[n.Node.NodeID] = true
		case "draining":
			s.Nodes.Draining++
			live[n.Node.NodeID] = true
		default:
			s.Nodes.Down = append(s.Nodes.Down, n.Node.NodeID)
		}
	}
	return live, nil
}

func (a *app) printStatus(s *ClusterStatus) error {
	if a.WantsJSON() {
		return a.PrintResult(s, nil, nil)
	}
	state := "healthy"
	if !s.Healthy {
		state = "NOT healthy"
	}
	nodes := fmt.Sprintf("%d of %d live", s.Nodes.Live, s.Nodes.Total)
	if s.Nodes.Draining > 0 {
		nodes += fmt.Sprintf(", %d draining", s.Nodes.Draining)
	}
	if len(s.Nodes.Down) > 0 {
		nodes += ", down: " + cli.JoinCommas(s.Nodes.Down)
	}
	moves := strconv.Itoa(s.Moves)
	if s.Paused {
		moves += " (placement is paused)"
	}
	err := a.PrintFields([][]string{
		{"cluster", state},
		{"control plane", s.ControlPlane},
		{"nodes", nodes},
		{"shards", strconv.Itoa(s.Shards.Total)},
		{"without leader", strconv.Itoa(s.Shards.Leaderless)},
		{"under-replicated", strconv.Itoa(s.Shards.UnderReplicated)},
		{"unplaceable", strconv.Itoa(s.Shards.Unplaceable)},
		{"storage faults", strconv.Itoa(s.Shards.Faulty)},
		{"moves", moves},
	})
	if err == nil && len(s.Shards.Faults) > 0 {
		err = a.printFaults(s.Shards.Faults)
	}
	if err != nil || len(s.Shards.Examples) == 0 {
		return err
	}
	if err := a.PrintSeparator(true); err != nil {
		return err
	}
	rows := make([][]string, len(s.Shards.Examples))
	for i, r := range s.Shards.Examples {
		rows[i] = shardCells(r.ShardName, cli.OrDash(r.Leader), strconv.Itoa(r.Current)+" of "+strconv.Itoa(r.Desired),
			cli.OrDash(cli.JoinCommas(r.Unavailable)))
	}
	return a.PrintTable(shardHeader("LEADER", "COPIES", "UNAVAILABLE"), rows)
}

// printFaults prints a table of offline, read-only and damaged shards, with a remedy for each.
func (a *app) printFaults(faults []apitypes.ShardFault) error {
	if err := a.PrintSeparator(true); err != nil {
		return err
	}
	rows := make([][]string, len(faults))
	for i, f := range faults {
		remedy := "fix any I/O error in the log, or stop the node and run felix log repair"
		if f.Fault == "read_only" {
			remedy = "check the disk and restart the node"
		}
		rows[i] = shardCells(f.ShardName, f.Node, f.Fault, remedy)
	}
	return a.PrintTable(shardHeader("NODE", "FAULT", "REMEDY"), rows)
}
