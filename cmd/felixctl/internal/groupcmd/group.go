package groupcmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	return cli.ForServer(cli.KafkaServer, append(a.WithNamespaceFlag(a.groupCommand()), a.txnCommand())...)
}

func (a *app) groupCommand() *cobra.Command {
	return cli.ParentCommand("group", "List, describe and delete consumer groups, and reset their offsets",
		[]string{"groups"},
		a.groupListCommand(), a.groupDescribeCommand(), a.groupResetOffsetsCommand(), a.groupDeleteCommand(),
		a.groupDeleteOffsetsCommand())
}

// groupStates lists the valid values of --state.
var groupStates = []string{
	kafka.StateEmpty, "PreparingRebalance", "CompletingRebalance", "Stable", "Assigning", "Reconciling",
	kafka.StateNotReady, kafka.StateDead,
}

// parseStates validates --state values, ignoring case, and returns their canonical spellings.
func parseStates(list []string) ([]string, error) {
	out := make([]string, 0, len(list))
	for _, s := range list {
		i := slices.IndexFunc(groupStates, func(known string) bool { return strings.EqualFold(known, s) })
		if i < 0 {
			return nil, cli.UsageErrorf("invalid --state %q: must be one of %s", s, strings.Join(groupStates, ", "))
		}
		out = append(out, groupStates[i])
	}
	return out, nil
}

func (a *app) groupListCommand() *cobra.Command {
	var states []string
	list := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List consumer groups", Args: cli.NoArgs,
		Example: "  felixctl group list --state Empty,Dead",
	}
	list.Flags().StringSliceVar(&states, "state", nil,
		"list only groups in these `states`: "+strings.Join(groupStates, ", "))
	cli.CompleteFlag(list, "state", groupStates...)
	list.RunE = func(cmd *cobra.Command, _ []string) error {
		wanted, err := parseStates(states)
		if err != nil {
			return err
		}
		ctx := cmd.Context()
		c, err := kafkaconn.Connect(ctx, a.App)
		if err != nil {
			return err
		}
		defer c.Close()
		rows, err := c.ListGroups(ctx, wanted...)
		if err != nil && len(rows) == 0 {
			return err
		}
		table := make([][]string, len(rows))
		for i, r := range rows {
			table[i] = []string{
				r.Group, cli.OrDash(r.State), cli.OrDash(r.Type), cli.OrDash(r.ProtocolType),
				cli.IntOrDash(int64(r.Members)),
			}
		}
		return cmp.Or(a.PrintResult(rows, []string{"GROUP", "STATE", "TYPE", "PROTOCOL TYPE", "MEMBERS"}, table),
			cli.WithOp("the list is incomplete", err))
	}
	return list
}

// completeGroups provides shell completion of group names by querying the server.
func (a *app) completeGroups(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	return kafkaconn.Complete(a.App, cmd, given, prefix, func(ctx context.Context, c *kafka.Client) ([]string, error) {
		listed, err := c.Admin.ListGroups(ctx)
		return listed.Groups(), err
	})
}

// completeGroup is like completeGroups for commands that take a single group.
func (a *app) completeGroup(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeGroups(cmd, given, prefix)
}
