package ctl

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
)

// shardRow is a shard's assignment as the control API has it.
type shardRow struct {
	TenantID   string   `json:"tenant_id"`
	Namespace  string   `json:"namespace"`
	Stream     string   `json:"stream"` // the name of a cache too
	Shard      int      `json:"shard"`
	Kind       string   `json:"kind"`
	Leader     string   `json:"leader"`
	Replicas   []string `json:"replicas"`
	Generation int64    `json:"generation"`
	State      string   `json:"state"`
	Successor  string   `json:"successor,omitempty"`
	Joining    string   `json:"joining,omitempty"`
	Routing    string   `json:"routing,omitempty"`

	// First and Next are the offsets that the shard holds, first <= offset < next; stream info asks a broker for them.
	First *int64 `json:"first_offset,omitempty"`
	Next  *int64 `json:"next_offset,omitempty"`
}

// @ is the shard kind of streams, as opposed to caches.
const kindStream = "stream"

func shardsPath(*controlClient) string { return joinPath("v1", "shard-assignments") }

func (a *app) shardCommand() *cobra.Command {
	return parentCommand("shard", "Show shard assignments", []string{"shards"}, a.shardList())
}

func (a *app) shardList() *cobra.Command {
	var leader, name string
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the leader and replicas of each shard", Args: noArgs,
		Long: `List the leader and replicas of each shard across all tenants. --tenant and --namespace filter the list
only when they are given as flags.`,
		Example: "  felixctl shard ls --name orders\n  felixctl shard ls --leader node-1 -o json",
	}
	list.Flags().StringVar(&leader, "leader", "", "list only shards led by this node")
	list.Flags().StringVar(&name, "name", "", "list only shards of this stream or cache")
	must(list.RegisterFlagCompletionFunc("leader", a.completeNodes()))
	list.RunE = func(cmd *cobra.Command, args []string) error {
		flag := cmd.Flags().Changed
		return a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
			l := a.newListWriter("TENANT", "NAMESPACE", "KIND", "NAME", "SHARD", "LEADER", "REPLICAS", "GENERATION", "STATE")
			for s, err := range listItems[shardRow](ctx, c, shardsPath(c), filterQuery("leader", leader)) {
				if err != nil {
					return err
				}
				if name != "" && s.Stream != name || flag("tenant") && s.TenantID != a.tenant || flag("namespace") && s.Namespace != a.namespace {
					continue
				}
				err := l.add(s, s.TenantID, s.Namespace, s.Kind, s.Stream, strconv.Itoa(s.Shard), orDash(s.Leader), joinCommas(s.Replicas),
					strconv.FormatInt(s.Generation, 10), s.State)
				if err != nil {
					return err
				}
			}
			return l.finish()
		})(cmd, args)
	}
	return list
}

// @ returns the shard assignments of one stream, in shard order. The API cannot filter by stream, but its list is
// sorted, so the scan stops after the stream's last shard.
func (c *controlClient) streamShards(ctx context.Context, tenant, namespace, name string) ([]shardRow, error) {
	out := []shardRow{}
	for s, err := range listItems[shardRow](ctx, c, shardsPath(c), nil) {
		if err != nil {
			return nil, err
		}
		switch slices.Compare([]string{s.TenantID, s.Namespace, s.Kind, s.Stream}, []string{tenant, namespace, kindStream, name}) {
		case 0:
			out = append(out, s)
		case 1:
			return sortShards(out), nil
		}
	}
	return sortShards(out), nil
}

func sortShards(list []shardRow) []shardRow {
	slices.SortFunc(list, func(x, y shardRow) int { return cmp.Compare(x.Shard, y.Shard) })
	return list
}
