package clustercmd

import (
	"context"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) shardCommand() *cobra.Command {
	return cli.ParentCommand("partition", "Show partition assignments", []string{"partitions", "shard", "shards"},
		a.shardListCommand())
}

func (a *app) shardListCommand() *cobra.Command {
	var leader, name string
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the leader and replicas of each partition", Args: cli.NoArgs,
		Long: `List the leader and replicas of each partition across all tenants. --tenant and --namespace filter the list
only when they are given as flags.`,
		Example: "  felixctl partition ls --name orders\n  felixctl partition ls --leader node-1 -o json",
	}
	list.Flags().StringVar(&leader, "leader", "", "list only partitions led by this node")
	list.Flags().StringVar(&name, "name", "", "list only partitions of this topic or cache")
	cli.Must(list.RegisterFlagCompletionFunc("leader", a.completeNodes()))
	list.RunE = func(cmd *cobra.Command, args []string) error {
		flag := cmd.Flags().Changed
		return a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			var stream cli.StreamName
			if name != "" {
				var err error
				if stream, err = cli.ParseStream(a.Namespace, name); err != nil {
					return err
				}
			}
			l := a.NewListWriter("TENANT", "NAMESPACE", "KIND", "NAME", "PARTITION", "LEADER", "REPLICAS", "GENERATION",
				"STATE", "IN SYNC")
			query := cli.FilterQuery("leader", leader)
			for s, err := range cli.ListItems[apitypes.Assignment](ctx, c, cli.ShardsPath(c), query) {
				if err != nil {
					return err
				}
				named := s.Namespace == stream.Namespace && s.Stream == stream.Stream
				if s.Kind == "cache" {
					named = s.Stream == name
				}
				if name != "" && !named || flag("tenant") && s.TenantID != a.Tenant || flag("namespace") &&
					s.Namespace != a.Namespace {
					continue
				}
				err := l.Add(s, s.TenantID, s.Namespace, cli.KindName(s.Kind), cli.NameOf(s.ShardName),
					strconv.Itoa(s.Shard), cli.OrDash(s.Leader), cli.JoinCommas(s.Replicas),
					strconv.FormatInt(s.Generation, 10), shardState(&s), cli.OrDash(cli.JoinCommas(s.InSync)))
				if err != nil {
					return err
				}
			}
			return l.Finish()
		})(cmd, args)
	}
	return list
}

func shardState(s *apitypes.Assignment) string {
	if s.Offline != "" {
		return "offline: " + s.Offline
	}
	return s.State
}
