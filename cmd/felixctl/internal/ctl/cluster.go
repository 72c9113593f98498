package ctl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"
)

// @ is the output of "cluster status".
type clusterStatus struct {
	Healthy      bool   `json:"healthy"`
	ControlPlane string `json:"control_plane"` // "ready", or "not ready" with the reason
	Nodes        struct {
		Total    int      `json:"total"`
		Live     int      `json:"live"`
		Draining int      `json:"draining"`
		Down     []string `json:"down"`
	} `json:"nodes"`
	Shards struct {
		Total           int              `json:"total"`
		Leaderless      int              `json:"leaderless"` // no leader, or the leader is down
		UnderReplicated int              `json:"under_replicated"`
		Unplaceable     int              `json:"unplaceable"`
		Examples        []replicationRow `json:"examples"` // first few under-replicated shards
	} `json:"shards"`
	Moves  int  `json:"moves"`
	Paused bool `json:"placement_paused"`
}

// @ is the maximum number of under-replicated shards that "cluster status" lists.
const maxStatusExamples = 10

func (a *app) clusterCommand() *cobra.Command {
	status := &cobra.Command{
		Use: "status", Short: "Show a summary of cluster health", Args: noArgs, Example: "  felixctl cluster status -o json",
		Long: `Show control plane readiness, node liveness, shard moves in progress, and the number of leaderless,
under-replicated and unplaceable shards.

The exit status is 0 even if the cluster is unhealthy. Check the first line of the output, or the
"healthy" field in JSON.`,
		RunE: a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
			s, err := c.getClusterStatus(ctx)
			if err != nil {
				return err
			}
			return a.printStatus(s)
		}),
	}
	return parentCommand("cluster", "Show cluster-wide status", nil, status)
}

func (c *controlClient) getClusterStatus(ctx context.Context) (*clusterStatus, error) {
	s := &clusterStatus{ControlPlane: "ready"}
	s.Nodes.Down, s.Shards.Examples = []string{}, []replicationRow{}
	err := c.do(ctx, http.MethodGet, "/v1/system/ready", nil, nil)
	var serverErr *APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusServiceUnavailable {
		s.ControlPlane = "not ready: " + serverErr.Message
	} else if err != nil {
		return nil, err
	}
	live, err := c.countNodes(ctx, s)
	if err != nil {
		return nil, withOp("nodes", err)
	}
	if s.Shards.Total, err = countItems(ctx, c, shardsPath(c)); err != nil {
		return nil, withOp("shards", err)
	}
	for row, err := range listReplication(ctx, c, true) {
		if err != nil {
			return nil, withOp("shards", err)
		}
		s.Shards.UnderReplicated++
		if !live[row.Leader] {
			s.Shards.Leaderless++
		}
		if len(s.Shards.Examples) < maxStatusExamples {
			s.Shards.Examples = append(s.Shards.Examples, row)
		}
	}
	for row, err := range listItems[plannedRow](ctx, c, joinPath("v1", "placement", "plan"), nil) {
		if err != nil {
			return nil, withOp("placement", err)
		}
		if row.Action == actionUnplaceable {
			s.Shards.Unplaceable++
		}
	}
	moves, err := c.listMoves(ctx)
	if err != nil {
		return nil, withOp("moves", err)
	}
	s.Moves, s.Paused = len(moves.Items), moves.Paused
	sh := &s.Shards
	s.Healthy = s.ControlPlane == "ready" && len(s.Nodes.Down) == 0 && sh.Leaderless+sh.UnderReplicated+sh.Unplaceable == 0
	return s, nil
}

// @ fills in s.Nodes and returns the set of nodes that are live or draining.
func (c *controlClient) countNodes(ctx context.Context, s *clusterStatus) (live map[string]bool, err error) {
	live = map[string]bool{}
	for n, err := range listItems[placedNode](ctx, c, nodesPath(c), nil) {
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

func (a *app) printStatus(s *clusterStatus) error {
	if a.wantsJSON() {
		return a.printResult(s, nil, nil)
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
		nodes += ", down: " + joinCommas(s.Nodes.Down)
	}
	moves := strconv.Itoa(s.Moves)
	if s.Paused {
		moves += " (placement is paused)"
	}
	err := a.printFields([][]string{
		{"cluster", state},
		{"control plane", s.ControlPlane},
		{"nodes", nodes},
		{"shards", strconv.Itoa(s.Shards.Total)},
		{"without leader", strconv.Itoa(s.Shards.Leaderless)},
		{"under-replicated", strconv.Itoa(s.Shards.UnderReplicated)},
		{"unplaceable", strconv.Itoa(s.Shards.Unplaceable)},
		{"moves", moves},
	})
	if err != nil || len(s.Shards.Examples) == 0 {
		return err
	}
	if err := a.printSeparator(true); err != nil {
		return err
	}
	rows := make([][]string, len(s.Shards.Examples))
	for i, r := range s.Shards.Examples {
		rows[i] = r.cells(orDash(r.Leader), strconv.Itoa(r.Current)+" of "+strconv.Itoa(r.Desired), orDash(joinCommas(r.Unavailable)))
	}
	return a.printTable(shardHeader("LEADER", "COPIES", "UNAVAILABLE"), rows)
}
