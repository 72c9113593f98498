package clustercmd

import (
	"context"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) featuresCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the features that all nodes support", Args: cli.NoArgs,
		Example: "  felixctl features ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			var features apitypes.Features
			if err := c.Do(ctx, http.MethodGet, cli.JoinPath("v1", "fleet", "features"), nil, &features); err != nil {
				return cli.WithOp("list features", err)
			}
			var rows [][]string
			for _, name := range features.Supported {
				rows = append(rows, []string{name, cli.YesNo(slices.Contains(features.Enabled, name))})
			}
			return a.PrintResult(features, []string{"FEATURE", "FINALIZED"}, rows)
		}),
	}
	return cli.ParentCommand("features", "List and finalize cluster-wide features", []string{"feature"},
		list, a.finalizeCommand())
}

func (a *app) finalizeCommand() *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use: "finalize FEATURE", Short: "Enable a feature or metadata version permanently", Args: cli.ExactArgs(1),
		Example: "  felixctl features finalize metadata_v4 --dry-run",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			var res apitypes.Finalized
			name, path := cli.EscapeUnprintable(args[0]), cli.JoinPath("v1", "fleet", "features", args[0], "finalize")
			if err := c.Do(ctx, http.MethodPost, path+"?dry_run=true", nil, &res); err != nil {
				return cli.WithOp("finalize "+name, err)
			}
			if res.Enabled {
				return a.PrintDone(res, "%s is already finalized", name)
			}
			if res.Warning != "" {
				a.Warnf("%s", cli.EscapeUnprintable(res.Warning))
			}
			if dryRun {
				return a.PrintDone(res, "%s can be finalized; nothing was changed", name)
			}
			if err := a.Confirm("permanently enable " + name); err != nil {
				return err
			}
			res = apitypes.Finalized{}
			if err := c.Do(ctx, http.MethodPost, path, nil, &res); err != nil {
				return cli.WithOp("finalize "+name, err)
			}
			return a.PrintDone(res, "%s is finalized", name)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check that the feature can be finalized, and change nothing")
	return cmd
}
