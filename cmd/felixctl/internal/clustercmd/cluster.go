package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/units"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	return cli.ForServer(cli.ControlServer, append(a.WithNamespaceFlag(a.shardCommand()),
		cli.Nest(a.clusterCommand(), cli.KafkaServer, topiccmd.DefaultsCommand(shared)),
		a.nodeCommand(), a.placementCommand(), a.controllerCommand(), a.featuresCommand())...)
}

// ClusterStatus is the output of "cluster status".
type ClusterStatus struct {
	Healthy      bool   `json:"healthy"`
	ControlPlane string `json:"control_plane"` // "ready", or "not ready" with the reason
	Nodes        struct {
		Total    int       `json:"total"`
		Live     int       `json:"live"`
		Draining int       `json:"draining"`
		Down     []string  `json:"down"`
		Items    []NodeRow `json:"items"`
	} `json:"nodes"`
	Shards struct {
		Total           int                    `json:"total"`
		Internal        int                    `json:"internal"`   // not part of Total, but of the following counts
		Leaderless      int                    `json:"leaderless"` // offline
		UnderReplicated int                    `json:"under_replicated"`
		Unplaceable     int                    `json:"unplaceable"`
		Faulty          int                    `json:"faulty"` // offline, read-only or damaged
		Faults          []apitypes.ShardFault  `json:"faults,omitempty"`
		Examples        []apitypes.Replication `json:"examples"` // a few unhealthy shards, offline ones first
	} `json:"partitions"`
	Moves int `json:"moves"`
	// MoveReasons counts those moves by their reason, and WaitingMoves the planned ones that have not started.
	MoveReasons  map[string]int `json:"move_reasons,omitempty"`
	WaitingMoves int            `json:"waiting_moves,omitempty"`
	Paused       bool           `json:"placement_paused"`
	// Problems describes the nodes' own problems, those of tiered storage and a few stalled moves, each with its
	// remedy.
	Problems []string `json:"problems,omitempty"`
	// Notices do not affect Healthy. A user at its limit is an example.
	Notices []string `json:"notices,omitempty"`
	// Upgrade is the next step of an upgrade that is in progress. It does not affect Healthy.
	Upgrade string `json:"upgrade,omitempty"`

	joining []string // controllers that do not vote yet
	drained []string // brokers that a drain has emptied
}

// NodeRow describes one node in ClusterStatus.
type NodeRow struct {
	apitypes.NodeHealth
	State string `json:"state"` // the lifecycle, "stopping", "unreachable" or "not responding"
}

// maxStatusProblems is the number of problems beyond which "cluster status" lists no more stalled moves.
const maxStatusProblems = 10

func (a *app) clusterCommand() *cobra.Command {
	status := &cobra.Command{
		Use: "status", Short: "Show a summary of cluster health", Args: cli.NoArgs,
		Example: "  felixctl cluster status -o json\n  felixctl cluster status --wait --timeout 30m",
		Long: `Show the role, zone, state, replication lag and version of each node, and the offline and under-replicated
partitions with reasons and remedies. It also works while the controllers have no majority.

With --wait, the command waits until the cluster is healthy, even through restarts of the nodes that it asks. It gives
up after --timeout, which is then 10 minutes by default, and exits with status 1, or with 3 if no node responds.
--wait=in-sync waits only until all nodes run and all replicas are in sync, as a rolling restart requires. It
ignores other problems, such as settings that differ between nodes.

Without --wait, the exit status is 0 even if the cluster is unhealthy.`,
	}
	goal := status.Flags().String("wait", "", "wait until the cluster is healthy; --wait=in-sync selects another `state`")
	status.Flags().Lookup("wait").NoOptDefVal = goalHealthy
	status.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("wait") {
			return nil // see awaitControlClient
		}
		return a.ResolveSettings(cmd)
	}
	status.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("wait") {
			return a.waitForCluster(cmd, *goal)
		}
		return a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			s, err := getClusterStatus(ctx, c)
			if err != nil {
				return err
			}
			return a.printStatus(s)
		})(cmd, args)
	}
	return cli.ParentCommand("cluster", "Show cluster-wide status, change broker configs, and take over the bucket", nil,
		status, a.takeOverBucketCommand())
}

func getClusterStatus(ctx context.Context, c *cli.ControlClient) (*ClusterStatus, error) {
	s := &ClusterStatus{ControlPlane: "ready"}
	s.Nodes.Down = []string{}
	err := c.Do(ctx, http.MethodGet, "/v1/system/ready", nil, nil)
	var serverErr *cli.APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusServiceUnavailable {
		s.ControlPlane = "not ready: " + serverErr.Message
	} else if err != nil {
		return nil, err
	}
	states, err := countNodes(ctx, c, s)
	if err != nil {
		return nil, cli.WithOp("nodes", err)
	}
	var report apitypes.ReplicationPage
	if err := c.Do(ctx, http.MethodGet, "/v1/placement/replication?limit=1&summary=true", nil, &report); err != nil {
		return nil, cli.WithOp("partitions", err)
	}
	if !isComplete(&report) {
		return nil, cli.RejectedErrorf("the node's report is incomplete; felixctl requires Felix 0.4.0 or later")
	}
	sum, sh := report.Summary, &s.Shards
	sh.Total, sh.Leaderless, sh.Unplaceable, sh.Examples = sum.Total, sum.Offline, sum.Unplaceable, sum.Examples
	sh.UnderReplicated = report.UnderReplicated
	s.Shards.Faulty, s.Shards.Faults = report.Faulty, report.Faults
	s.Shards.Internal, s.Upgrade = report.Internal, report.Upgrade
	s.addNodes(report.Nodes, states)
	for _, p := range report.TierProblems {
		s.Problems = append(s.Problems, "tiered storage: "+p.Problem+"; "+p.Remedy)
	}
	moves, err := listMoves(ctx, c)
	if err != nil {
		return nil, cli.WithOp("moves", err)
	}
	s.Moves, s.Paused, s.WaitingMoves, s.MoveReasons = len(moves.Items), moves.Paused, moves.Waiting, map[string]int{}
	for _, m := range moves.Items {
		s.MoveReasons[m.Reason]++
		if m.Remedy != "" && len(s.Problems) < maxStatusProblems {
			s.Problems = append(s.Problems, fmt.Sprintf("the move of partition %d of %s in tenant %s is stalled (%s); %s",
				m.Shard, cli.NameOf(m.ShardName), m.TenantID, m.Problem, m.Remedy))
		}
		if strings.Contains(m.Problem, apitypes.RestartedPrefix) && len(s.Notices) < maxStatusProblems {
			s.Notices = append(s.Notices, fmt.Sprintf("the move of partition %d of %s in tenant %s has started over (%s)",
				m.Shard, cli.NameOf(m.ShardName), m.TenantID, m.Problem))
		}
	}
	if s.ControlPlane != "ready" {
		s.Problems = append(s.Problems, "the metadata cannot change; restart the missing controllers first, "+
			"or see felix log recover-quorum if most of them are lost for good")
	} else if err := s.addJoining(ctx, c); err != nil {
		return nil, cli.WithOp("controllers", err)
	}
	s.Healthy = len(s.obstacles(goalHealthy)) == 0
	return s, nil
}

// isComplete reports whether a report has its summary, and a kind for each notice.
func isComplete(report *apitypes.ReplicationPage) bool {
	lacksKinds := func(n apitypes.NodeHealth) bool { return len(n.NoticeKinds) < len(n.Notices) }
	return report.Summary != nil && !slices.ContainsFunc(report.Nodes, lacksKinds)
}

// addJoining records the controllers that do not vote yet. They do not count toward the majority.
func (s *ClusterStatus) addJoining(ctx context.Context, c *cli.ControlClient) error {
	var list apitypes.Controllers
	if err := c.Do(ctx, http.MethodGet, cli.JoinPath("v1", "controllers"), nil, &list); err != nil {
		return err
	}
	if len(list.Items) == 2 {
		s.Notices = append(s.Notices, "there are two controllers, so the metadata cannot change while either is stopped; "+
			"add a third")
	}
	for _, m := range list.Items {
		if !m.Voter {
			s.joining = append(s.joining, m.NodeID)
			s.Problems = append(s.Problems, m.NodeID+": this controller does not vote until it has copied the metadata; "+
				"do not stop another node, and see felixctl controller ls")
		}
	}
	return nil
}

// addNodes fills in s.Nodes.Items. states holds the state of each broker according to the metadata, which is outdated
// if the controllers have no majority.
func (s *ClusterStatus) addNodes(nodes []apitypes.NodeHealth, states map[string]string) {
	for _, n := range nodes {
		state, isBroker := states[n.NodeID]
		if !isBroker {
			state = lifecycleLive
			s.Nodes.Total++
			s.Nodes.Live++
		}
		if running := state == lifecycleLive || state == "draining"; running && !n.Responding {
			if state == lifecycleLive {
				s.Nodes.Live--
			} else {
				s.Nodes.Draining--
			}
			state, s.Nodes.Down = "not responding", append(s.Nodes.Down, n.NodeID)
		}
		s.excuseIfDrained(n)
		s.Nodes.Items = append(s.Nodes.Items, NodeRow{n, state})
		for _, problem := range n.Problems {
			s.Problems = append(s.Problems, n.NodeID+": "+problem)
		}
		for i, notice := range n.Notices {
			// The controllers' leader reports the disks of all nodes.
			if n.NoticeKinds[i] != apitypes.NoticeDisk {
				notice = n.NodeID + ": " + notice
			}
			s.Notices = append(s.Notices, notice)
		}
	}
}

// excuseIfDrained removes a stopped node from s.Nodes.Down if nothing depends on it.
func (s *ClusterStatus) excuseIfDrained(n apitypes.NodeHealth) {
	i := slices.Index(s.Nodes.Down, n.NodeID)
	if i < 0 || !slices.Contains(s.drained, n.NodeID) {
		return
	}
	remedy := "; start it, or run felixctl node rm " + n.NodeID
	if slices.Contains(n.Roles, "controller") { // its vote is missing, so stopping another node may not be safe
		s.Problems = append(s.Problems, n.NodeID+": drained and stopped, but still a controller"+remedy)
		return
	}
	s.Nodes.Down = slices.Delete(s.Nodes.Down, i, i+1)
	s.Notices = append(s.Notices, n.NodeID+": drained and stopped"+remedy)
}

// countNodes counts the brokers in s.Nodes and returns the state of each.
func countNodes(ctx context.Context, c *cli.ControlClient, s *ClusterStatus) (map[string]string, error) {
	states := map[string]string{}
	for n, err := range cli.ListItems[apitypes.PlacedNode](ctx, c, nodesPath(c), nil) {
		if err != nil {
			return nil, err
		}
		s.Nodes.Total++
		state := n.Node.Status.Lifecycle
		if slices.Contains(n.Placement.Reasons, "unreachable") {
			state = "unreachable"
		} else if slices.Contains(n.Placement.Reasons, "shutting down") {
			state = "stopping" // unlike a drained node, it is about to be down
		}
		states[n.Node.NodeID] = state
		if left := n.Placement.Remaining; left != nil && *left == 0 {
			s.drained = append(s.drained, n.Node.NodeID)
		}
		switch state {
		case lifecycleLive:
			s.Nodes.Live++
		case "draining":
			s.Nodes.Draining++
		default:
			s.Nodes.Down = append(s.Nodes.Down, n.Node.NodeID)
		}
	}
	return states, nil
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
	for _, reason := range slices.Sorted(maps.Keys(s.MoveReasons)) {
		moves += fmt.Sprintf(", %d for the reason %s", s.MoveReasons[reason], reason)
	}
	if s.WaitingMoves > 0 {
		moves += fmt.Sprintf(", and %d waiting", s.WaitingMoves)
	}
	if s.Paused {
		moves += " (placement is paused)"
	}
	fields := [][]string{
		{"cluster", state},
		{"control plane", s.ControlPlane},
		{"nodes", nodes},
		{"partitions", fmt.Sprintf("%d, and %d internal", s.Shards.Total, s.Shards.Internal)},
		{"offline", strconv.Itoa(s.Shards.Leaderless)},
		{"under-replicated", strconv.Itoa(s.Shards.UnderReplicated)},
		{"unplaceable", strconv.Itoa(s.Shards.Unplaceable)},
		{"storage faults", strconv.Itoa(s.Shards.Faulty)},
		{"moves", moves},
	}
	if s.Upgrade != "" {
		fields = append(fields, []string{"upgrade", s.Upgrade})
	}
	for _, problem := range s.Problems {
		fields = append(fields, []string{"problem", problem})
	}
	for _, notice := range s.Notices {
		fields = append(fields, []string{"notice", notice})
	}
	err := a.PrintFields(fields)
	if err == nil && len(s.Nodes.Items) > 0 {
		err = a.printNodes(s.Nodes.Items)
	}
	if err == nil && len(s.Shards.Faults) > 0 {
		err = a.printFaults(s.Shards.Faults)
	}
	if err != nil || len(s.Shards.Examples) == 0 {
		return err
	}
	return a.printUnhealthy(s.Shards.Examples, s.Shards.UnderReplicated)
}

// printSection prints an empty line and a table.
func (a *app) printSection(header []string, rows [][]string) error {
	if err := a.PrintSeparator(true); err != nil {
		return err
	}
	return a.PrintTable(header, rows)
}

func (a *app) printNodes(nodes []NodeRow) error {
	rows := make([][]string, len(nodes))
	for i, n := range nodes {
		roles := strings.Join(n.Roles, ", ")
		if n.ControllerLeader {
			roles += " (leader)"
		}
		rows[i] = []string{
			n.NodeID, n.State, roles, cli.OrDash(n.Zone), strconv.Itoa(n.Leaders), strconv.Itoa(n.Replicas),
			strconv.FormatInt(n.LagRecords, 10), diskCell(n.NodeHealth), cli.OrDash(n.Version),
		}
	}
	return a.printSection([]string{"NODE", "STATE", "ROLES", "ZONE", "LEADERS", "REPLICAS", "LAG", "DISK", "VERSION"},
		rows)
}

// diskCell describes the use of a node's disk.
func diskCell(n apitypes.NodeHealth) string {
	if n.DiskTotalBytes <= 0 {
		return cli.OrDash("")
	}
	return fmt.Sprintf("%d%% of %s", 100*n.DiskUsedBytes/n.DiskTotalBytes, units.FormatBytes(n.DiskTotalBytes))
}

// printUnhealthy prints examples of the total unhealthy shards, followed by the remedy for each distinct problem.
func (a *app) printUnhealthy(examples []apitypes.Replication, total int) error {
	var rows, remedies [][]string
	for _, r := range examples {
		rows = append(rows, replicationCells(&r))
		problem := "under-replicated"
		if r.Offline != "" {
			problem = strings.ReplaceAll(r.Offline, "_", " ")
		}
		if !slices.ContainsFunc(remedies, func(row []string) bool { return row[1] == r.Remedy }) {
			remedies = append(remedies, []string{problem, r.Remedy})
		}
	}
	if err := a.printSection(replicationHeader(), rows); err != nil {
		return err
	}
	if more := total - len(examples); more > 0 {
		a.Infof("and %d more: see felixctl placement replication --under-replicated", more)
	}
	return a.printSection([]string{"PROBLEM", "REMEDY"}, remedies)
}

// printFaults prints a table of offline, read-only and damaged shards, with a remedy for each.
func (a *app) printFaults(faults []apitypes.ShardFault) error {
	rows := make([][]string, len(faults))
	for i, f := range faults {
		remedy := cmp.Or(f.Remedy, "check the node's disk and log, and see docs/guides/recovery.md")
		rows[i] = shardCells(f.ShardName, f.Node, f.Fault, remedy)
	}
	return a.printSection(shardHeader("NODE", "FAULT", "REMEDY"), rows)
}
