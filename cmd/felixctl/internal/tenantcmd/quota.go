package tenantcmd

import (
	"cmp"
	"context"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) quotaCommand() *cobra.Command {
	return cli.ParentCommand("quota", "Limit tenants, namespaces and Kafka clients, and show their usage",
		[]string{"quotas"},
		a.WithTargetTenant(a.quotaListCommand(), a.quotaSetCommand(), a.quotaRemoveCommand())...)
}

// quotaTarget returns the URL path and description of the quota of the namespace in args, or else of the tenant.
func (a *app) quotaTarget(c *cli.ControlClient, args []string) (path, name string) {
	if len(args) == 0 {
		return a.TargetPath(c, "quota"), "tenant " + cmp.Or(a.TargetTenant, c.Tenant)
	}
	return a.TargetPath(c, "namespaces", args[0], "quota"), "namespace " + args[0]
}

func (a *app) quotaListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "Show the usage and limits of a tenant and its namespaces",
		Args: cli.NoArgs, Example: "  felixctl quota ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			var quotas apitypes.Quotas
			if err := c.Do(ctx, http.MethodGet, a.TargetPath(c, "quota"), nil, &quotas); err != nil {
				return cli.WithOp("list quotas", err)
			}
			if quotas.Partial {
				a.Warnf("a broker did not report its usage, so the actual usage may be higher")
			}
			var rows [][]string
			for _, q := range quotas.Items {
				rows = append(rows, quotaRow(q))
			}
			return a.PrintResult(quotas,
				[]string{"NAMESPACE", "STORAGE", "CACHE", "SUBSCRIPTIONS", "MAX BYTES/S", "MAX RECORDS/S"}, rows)
		}),
	}
}

func quotaRow(q apitypes.Quota) []string {
	usage := func(used int64, limit *int64, format func(int64) string) string {
		switch {
		case limit == nil:
			return format(used)
		case used >= *limit:
			return format(used) + " of " + format(*limit) + " (full)"
		}
		return format(used) + " of " + format(*limit)
	}
	rate := "-"
	if q.Limits.PublishBytes != nil {
		rate = units.FormatBytes(*q.Limits.PublishBytes)
	}
	return []string{
		cmp.Or(q.Namespace, "(tenant)"),
		usage(q.Usage.StorageBytes, q.Limits.StorageBytes, units.FormatBytes),
		usage(q.Usage.CacheBytes, q.Limits.CacheBytes, units.FormatBytes),
		usage(q.Usage.Subscriptions, q.Limits.Subscriptions, cli.IntOrDash),
		rate, cli.PtrOrDash(q.Limits.PublishRecords),
	}
}

func (a *app) quotaSetCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set [NAMESPACE]", Short: "Change the limits of a namespace, or of the whole tenant", Args: cli.OptionalArg,
		Long: "Change the given limits of a namespace, or of the whole tenant. The value \"unlimited\" removes a limit.\n" +
			"Only a cluster operator can change the limits of a tenant.",
		Example: "  felixctl quota set --storage-bytes 100GiB --publish-bytes 10MB\n" +
			"  felixctl quota set default --subscriptions 500 --cache-bytes unlimited",
		ValidArgsFunction: a.completeNamespaces(),
	}
	var limits apitypes.QuotaLimits
	flag := func(limit **int64, name string, quantity units.Quantity, usage string) {
		cmd.Flags().Func(name, usage, func(text string) error {
			n, err := quantity.ParseLimit(text, units.Words{"unlimited": 0})
			*limit = &n
			return err
		})
	}
	flag(&limits.PublishBytes, "publish-bytes", units.ByteRate, "published `bytes` per second on each node")
	flag(&limits.PublishRecords, "publish-records", units.Count, "published `records` per second on each node")
	flag(&limits.Subscriptions, "subscriptions", units.Count, "`number` of subscriptions and cache watches on each node")
	flag(&limits.CacheBytes, "cache-bytes", units.Bytes, "`bytes` of cache keys and values in the cluster")
	flag(&limits.StorageBytes, "storage-bytes", units.Bytes,
		"`bytes` of durable topics in the cluster, before replication")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		if limits == (apitypes.QuotaLimits{}) {
			return cli.UsageErrorf("nothing to change: specify a limit, such as --storage-bytes 10GiB")
		}
		path, name := a.quotaTarget(c, args)
		if err := c.Do(ctx, http.MethodPatch, path, limits, nil); err != nil {
			return cli.WithOp("set the quota of "+name, err)
		}
		return a.PrintDone(limits, "set the quota of %s", name)
	})
	return cmd
}

func (a *app) quotaRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rm [NAMESPACE]", Aliases: []string{"remove", "delete"}, Args: cli.OptionalArg,
		Short: "Remove all limits of a namespace, or those of the tenant", Example: "  felixctl quota rm default",
		ValidArgsFunction: a.completeNamespaces(),
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			path, name := a.quotaTarget(c, args)
			if err := c.Do(ctx, http.MethodDelete, path, nil, nil); err != nil {
				return cli.WithOp("remove the quota of "+name, err)
			}
			return a.PrintDone(cli.DeleteResult{Name: name, Deleted: true}, "removed the quota of %s", name)
		}),
	}
}
