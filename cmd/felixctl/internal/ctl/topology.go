package ctl

import (
	"context"
	"strconv"

	"github.com/spf13/cobra"
)

// @ describes the leader of one shard. Replicas and State are set only if the control API is available.
type ownerRow struct {
	Shard       int      `json:"shard"`
	Leader      string   `json:"leader"`
	Addr        string   `json:"addr"`
	Generation  int64    `json:"generation"`
	Unavailable string   `json:"unavailable,omitempty"` // reason the shard is not being served
	Replicas    []string `json:"replicas,omitzero"`
	State       string   `json:"state,omitempty"`
}

type brokerRow struct {
	NodeID string `json:"node_id"`
	Addr   string `json:"addr"`
}

// @ is the output of the topology command.
type topologyView struct {
	Stream    string      `json:"stream"`
	Namespace string      `json:"namespace"`
	Shards    []ownerRow  `json:"shards"`
	Brokers   []brokerRow `json:"brokers"`
}

func (a *app) topologyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "topology STREAM", Short: "Show a stream's shard leaders and the available brokers", Args: exactArgs(1),
		ValidArgsFunction: a.completeStream,
		Long: `Show the leader of each shard of a stream and the brokers that clients can connect to. If a control API
token with sufficient permissions is configured, also show each shard's replicas and state.`,
		Example: "  felixctl topology orders",
		RunE: a.withConn(func(ctx context.Context, n *conn, args []string) error {
			view, err := n.topology(ctx, args[0])
			if err != nil {
				return err
			}
			return a.printTopology(view, a.addAssignments(ctx, n, view))
		}),
	}
}

func (n *conn) topology(ctx context.Context, name string) (*topologyView, error) {
	s := n.app.streamRef(name)
	if _, err := n.shardCount(ctx, s); err != nil {
		return nil, err
	}
	owners, err := n.Owners(ctx, s)
	if err != nil {
		return nil, n.wrapError(ctx, "stream "+s.String(), err)
	}
	view := &topologyView{Stream: name, Namespace: n.app.namespace, Brokers: []brokerRow{}}
	for _, o := range owners {
		view.Shards = append(view.Shards, ownerRow{
			Shard: int(o.Shard), Leader: o.NodeID, Addr: o.Addr, Generation: int64(o.Generation), Unavailable: o.Unavailable,
		})
	}
	servers, err := n.Servers(ctx)
	if err != nil {
		return nil, n.wrapError(ctx, "brokers", err)
	}
	for _, s := range servers {
		view.Brokers = append(view.Brokers, brokerRow(s))
	}
	return view, nil
}

// @ adds replicas and shard states from the control API to view, and reports whether it succeeded. It does nothing
// without a control API token.
func (a *app) addAssignments(ctx context.Context, n *conn, view *topologyView) bool {
	if a.controlToken == "" && a.controlTokenFile == "" {
		return false
	}
	c, err := a.newControlClient()
	if err != nil {
		a.warnf("cannot show replicas and shard states: %v", err)
		return false
	}
	defer c.close()
	shards, err := c.streamShards(ctx, n.tenant, view.Namespace, view.Stream)
	if err != nil {
		a.warnf("cannot show replicas and shard states: %v", err)
		return false
	}
	for _, s := range shards {
		if s.Shard < len(view.Shards) {
			view.Shards[s.Shard].Replicas, view.Shards[s.Shard].State = s.Replicas, s.State
		}
	}
	return true
}

func (a *app) printTopology(view *topologyView, assigned bool) error {
	if a.wantsJSON() {
		return a.printResult(view, nil, nil)
	}
	header := []string{"SHARD", "LEADER", "ADDR", "GENERATION", "SERVED"}
	if assigned {
		header = append(header, "REPLICAS", "STATE")
	}
	rows := make([][]string, len(view.Shards))
	for i, s := range view.Shards {
		served := "yes"
		if s.Unavailable != "" {
			served = "no: " + s.Unavailable
		}
		rows[i] = []string{strconv.Itoa(s.Shard), orDash(s.Leader), orDash(s.Addr), strconv.FormatInt(s.Generation, 10), served}
		if assigned {
			rows[i] = append(rows[i], joinCommas(s.Replicas), orDash(s.State))
		}
	}
	if err := a.printTable(header, rows); err != nil {
		return err
	}
	if err := a.printSeparator(true); err != nil {
		return err
	}
	rows = make([][]string, len(view.Brokers))
	for i, b := range view.Brokers {
		rows[i] = []string{b.NodeID, b.Addr}
	}
	return a.printTable([]string{"BROKER", "ADDR"}, rows)
}
