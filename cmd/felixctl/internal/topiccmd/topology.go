package topiccmd

import (
	"context"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/internal/ids"
)

// OwnerRow describes the leader of one shard. Replicas and State are set only if the control API is available.
type OwnerRow struct {
	Shard       int      `json:"partition"`
	Leader      string   `json:"leader"`
	Addr        string   `json:"addr"`
	Generation  int64    `json:"leader_epoch"`
	Unavailable string   `json:"unavailable,omitempty"` // reason the shard is not being served
	Replicas    []string `json:"replicas,omitzero"`
	State       string   `json:"state,omitempty"`
}

// BrokerRow identifies a broker and its native listener address.
type BrokerRow struct {
	NodeID string `json:"node_id"`
	Addr   string `json:"addr"`
}

// TopologyView is the output of the topology command.
type TopologyView struct {
	Stream  string      `json:"topic"`
	Shards  []OwnerRow  `json:"partitions"`
	Brokers []BrokerRow `json:"brokers"`
}

func (a *app) topologyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "topology TOPIC", Short: "Show a topic's partition leaders and the available brokers",
		Args:              cli.ExactArgs(1),
		ValidArgsFunction: a.CompleteStreams(false),
		Long: `Show the leader of each partition of a topic and the brokers that clients can connect to. If a control API
token with sufficient permissions is configured, also show each partition's replicas and state.`,
		Example: "  felixctl topology orders",
		RunE: nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
			view, err := topology(ctx, n, args[0])
			if err != nil {
				return err
			}
			return a.printTopology(view, a.addAssignments(ctx, n, view))
		}),
	}
}

func topology(ctx context.Context, n *nativeconn.Conn, name string) (*TopologyView, error) {
	s, _, err := n.FindStream(ctx, name)
	if err != nil {
		return nil, err
	}
	owners, err := n.Owners(ctx, s)
	if err != nil {
		return nil, n.WrapError(ctx, "topic "+s.String(), err)
	}
	view := &TopologyView{Stream: s.String(), Brokers: []BrokerRow{}}
	for _, o := range owners {
		view.Shards = append(view.Shards, OwnerRow{
			Shard: int(o.Shard), Leader: o.NodeID, Addr: o.Addr, Generation: int64(o.Generation),
			Unavailable: o.Unavailable,
		})
	}
	servers, err := n.Servers(ctx)
	if err != nil {
		return nil, n.WrapError(ctx, "brokers", err)
	}
	for _, s := range servers {
		view.Brokers = append(view.Brokers, BrokerRow(s))
	}
	return view, nil
}

// addAssignments adds replicas and shard states from the control API to view, and reports whether it succeeded. It does
// nothing without a control API token.
func (a *app) addAssignments(ctx context.Context, n *nativeconn.Conn, view *TopologyView) bool {
	if !a.HasCredential(auth.AudienceControlPlane) {
		return false
	}
	c, err := a.NewControlClient()
	if err != nil {
		a.Warnf("cannot show replicas and partition states: %v", err)
		return false
	}
	defer c.Close()
	namespace, stream := ids.ParseStreamName(view.Stream)
	shards, err := c.StreamShards(ctx, n.Tenant, namespace, stream)
	if err != nil {
		a.Warnf("cannot show replicas and partition states: %v", err)
		return false
	}
	for _, s := range shards {
		if s.Shard < len(view.Shards) {
			view.Shards[s.Shard].Replicas, view.Shards[s.Shard].State = s.Replicas, s.State
		}
	}
	return true
}

// printTopology prints a stream's shard leaders and the brokers. assigned adds the replica and state columns, which
// come from the control API.
func (a *app) printTopology(view *TopologyView, assigned bool) error {
	if a.WantsJSON() {
		return a.PrintResult(view, nil, nil)
	}
	header := []string{"PARTITION", "LEADER", "ADDR", "GENERATION", "SERVED"}
	if assigned {
		header = append(header, "REPLICAS", "STATE")
	}
	rows := make([][]string, len(view.Shards))
	for i, s := range view.Shards {
		served := "yes"
		if s.Unavailable != "" {
			served = "no: " + s.Unavailable
		}
		rows[i] = []string{
			strconv.Itoa(s.Shard), cli.OrDash(s.Leader), cli.OrDash(s.Addr), strconv.FormatInt(s.Generation, 10),
			served,
		}
		if assigned {
			rows[i] = append(rows[i], cli.JoinCommas(s.Replicas), cli.OrDash(s.State))
		}
	}
	if err := a.PrintTable(header, rows); err != nil {
		return err
	}
	if err := a.PrintSeparator(true); err != nil {
		return err
	}
	rows = make([][]string, len(view.Brokers))
	for i, b := range view.Brokers {
		rows[i] = []string{b.NodeID, b.Addr}
	}
	return a.PrintTable([]string{"BROKER", "ADDR"}, rows)
}
