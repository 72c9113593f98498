package tenantcmd

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) usageReleaseCommand() *cobra.Command {
	var in apitypes.Release
	var dryRun bool
	cmd := &cobra.Command{
		Use: "release TENANT [USER]", Short: "Delete a user's groups, transactional IDs and schedules",
		Args:    cli.OneToNArgs(2),
		Example: "  felixctl usage release acme shop --dry-run\n  felixctl usage release acme --no-user",
		Long: `Delete the Kafka groups, transactional IDs, queue groups and schedules of an account in
"felixctl usage ls", with their offsets and dead letters. Objects in use, such as a schedule with a next tick,
are kept unless --force is set. Open transactions are always kept.

The account's topics, caches, users and access rules are listed, but not deleted. --json shows up to 1,000
names in each row.`,
	}
	f := cmd.Flags()
	f.BoolVar(&dryRun, "dry-run", false, "list what the account holds, and change nothing")
	f.BoolVar(&in.NoUser, "no-user", false, "select what is charged to no user, such as the state of anonymous clients")
	f.BoolVar(&in.TransactionalIDs, "transactional-ids", false,
		"select only transactional IDs, and keep all groups and schedules")
	f.BoolVar(&in.Force, "force", false,
		"also delete objects in use, which stops schedules; clients may then skip or repeat records")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		in.Tenant, in.User = args[0], strings.TrimPrefix(strings.Join(args[1:], ""), "user:")
		if in.NoUser != (in.User == "") {
			return cli.UsageErrorf("name either a user or --no-user")
		}
		return a.release(ctx, c, in, dryRun)
	})
	return cmd
}

func (a *app) release(ctx context.Context, c *cli.ControlClient, in apitypes.Release, dryRun bool) error {
	const path = "/v1/usage/release"
	var res apitypes.Released
	if err := c.Do(ctx, http.MethodPost, path+"?dry_run=true", in, &res); err != nil {
		return cli.WithOp("list the account's objects", err)
	}
	var deletions []string
	for _, it := range res.Items {
		if it.Kept == "" {
			deletions = append(deletions, units.CountNoun(it.Count, cli.KindName(it.Kind))+" ("+someNames(it)+")")
		}
	}
	if !dryRun && len(deletions) > 0 {
		if n := res.UnavailableShards; n > 0 { // they may be available again by the time of the deletion
			deletions = append(deletions, "the account's objects in "+units.CountNoun(n, "partition")+" that did not respond")
		}
		if err := a.Confirm("delete " + strings.Join(deletions, " and ")); err != nil {
			return err
		}
		res = apitypes.Released{}
		if err := c.Do(ctx, http.MethodPost, path, in, &res); err != nil {
			return cli.WithOp("release the account", err)
		}
	}
	return a.printReleased(&res)
}

// printReleased prints res, and returns an error if it is incomplete.
func (a *app) printReleased(res *apitypes.Released) error {
	var rows [][]string
	for _, it := range res.Items {
		result := "deleted"
		switch {
		case it.Kept != "":
			result = "kept: " + it.Kept
		case res.DryRun:
			result = "would be deleted"
		}
		rows = append(rows, []string{cli.KindName(it.Kind), strconv.Itoa(it.Count), result, someNames(it)})
	}
	if err := a.PrintResult(res, []string{"KIND", "COUNT", "RESULT", "NAMES"}, rows); err != nil {
		return err
	}
	if res.UnavailableShards == 0 {
		if len(rows) == 0 {
			a.Warnf("this account has nothing to release; see felixctl usage ls for the names")
		}
		return nil
	}
	for _, text := range res.Errors {
		a.Warnf("%s", text)
	}
	return cli.WithStatus(cli.ExitFailure, fmt.Errorf("the result omits %s; see felixctl cluster status, and retry",
		units.CountNoun(res.UnavailableShards, "unavailable partition")))
}

// someNames returns the first names of an item, for a terminal.
func someNames(it apitypes.ReleasedItem) string {
	const limit = 3
	text := strings.Join(it.Names[:min(len(it.Names), limit)], ", ")
	if it.Count > limit {
		text += ", ..."
	}
	return cli.EscapeUnprintable(text)
}
