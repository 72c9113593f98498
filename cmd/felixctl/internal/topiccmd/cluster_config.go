package topiccmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
)

func (a *app) clusterConfigCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "ls [NAME...]", Aliases: []string{"list", "get"}, Short: "Show broker configs and where their values come from",
		Example: "  felixctl cluster config ls\n  felixctl cluster config ls log.retention.ms",
		RunE: func(cmd *cobra.Command, names []string) error {
			return kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
				configs, err := kafkaconn.BrokerConfigs(ctx, c)
				if err != nil {
					return err
				}
				return a.printBrokerConfigs(configs, names)
			})
		},
	}
	set := &cobra.Command{
		Use: "set NAME=VALUE...", Short: "Change cluster-wide defaults for topic configs", Args: cli.MinArgs(1),
		Long: "Change broker configs for the whole cluster, without a restart. They are the defaults of all topics, " +
			"also of\nexisting ones, so a shorter retention deletes records at once. This requires the permission node.manage.",
		Example: "  felixctl cluster config set log.retention.ms=2592000000 message.max.bytes=4000000",
		RunE: func(cmd *cobra.Command, args []string) error {
			var changes []kadm.AlterConfig
			for _, arg := range args {
				name, value, ok := strings.Cut(arg, "=")
				if !ok {
					return cli.UsageErrorf("expected NAME=VALUE, but got %q", arg)
				}
				value, err := kafka.ParseConfig(name, value)
				if err != nil {
					return cli.UsageErrorf("%s: %w", name, err)
				}
				changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value})
			}
			return a.alterBrokerConfigs(cmd.Context(), changes)
		},
	}
	reset := &cobra.Command{
		Use: "reset NAME...", Short: "Remove cluster-wide values, so that each node's setting applies", Args: cli.MinArgs(1),
		Example: "  felixctl cluster config reset log.retention.ms",
		RunE: func(cmd *cobra.Command, names []string) error {
			var changes []kadm.AlterConfig
			for _, name := range names {
				changes = append(changes, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
			}
			// As in Kafka, the server accepts the removal of any name.
			err := kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
				configs, err := kafkaconn.BrokerConfigs(ctx, c)
				return cmp.Or(err, checkBrokerConfigNames(configs, names))
			})
			if err != nil {
				return err
			}
			return a.alterBrokerConfigs(cmd.Context(), changes)
		},
	}
	return cli.ParentCommand("config", "Show and change cluster-wide broker configs", nil, list, set, reset)
}

func checkBrokerConfigNames(configs kafkaconn.ConfigList, names []string) error {
	for _, name := range names {
		if configs.Get(name).Name == "" {
			return cli.NotFoundErrorf("there is no broker config %q: see felixctl cluster config ls", name)
		}
	}
	return nil
}

// printBrokerConfigs prints the named configs, or all if there are no names.
func (a *app) printBrokerConfigs(configs kafkaconn.ConfigList, names []string) error {
	if err := checkBrokerConfigNames(configs, names); err != nil {
		return err
	}
	if len(names) > 0 {
		configs = slices.DeleteFunc(configs, func(e kafkaconn.ConfigEntry) bool { return !slices.Contains(names, e.Name) })
	}
	var rows [][]string
	for _, e := range configs {
		rows = append(rows, []string{e.Name, cli.OrDash(e.Value), e.Source})
	}
	return a.PrintResult(configs, []string{"NAME", "VALUE", "SOURCE"}, rows)
}

// alterBrokerConfigs validates the changes, asks if they may delete records, and applies them.
func (a *app) alterBrokerConfigs(ctx context.Context, changes []kadm.AlterConfig) error {
	type alterFunc = func(*kadm.Client, context.Context, []kadm.AlterConfig, ...int32) (kadm.AlterConfigsResponses, error)
	send := func(alter alterFunc) error {
		return kafkaconn.WithClient(ctx, a.App, func(ctx context.Context, c *kafka.Client) error {
			const op = "change the broker configs"
			results, err := alter(c.Admin, ctx, changes)
			err = kafka.Wrap(op, err, "")
			for _, r := range results {
				err = cmp.Or(err, kafka.Wrap(op, r.Err, r.ErrMessage))
			}
			return err
		})
	}
	if err := send((*kadm.Client).ValidateAlterBrokerConfigs); err != nil {
		return err
	}
	var names []string
	mayDelete, byName := false, configChanges{}
	for _, change := range changes {
		names = append(names, change.Name)
		mayDelete, byName[change.Name] = mayDelete || kafka.MayDeleteRecords(change.Name), change.Value
	}
	apply := func() error { return send((*kadm.Client).AlterBrokerConfigs) }
	var err error
	if mayDelete {
		err = a.WithActionClient(ctx, func(c *cli.ControlClient) error {
			return a.changeRetentionDefaults(ctx, c, byName)
		}, func(cause error) error {
			a.WarnOfNoPreview(cause)
			if err := a.Confirm("change which records are deleted, in every topic that has no value of its own"); err != nil {
				return err
			}
			return apply()
		})
	} else {
		err = apply()
	}
	if err != nil {
		return err
	}
	return a.PrintDone(map[string]any{"changed": names}, "changed %s for the whole cluster", strings.Join(names, ", "))
}

// changeRetentionDefaults asks for confirmation, and then applies changes.
func (a *app) changeRetentionDefaults(ctx context.Context, c *cli.ControlClient, changes configChanges) error {
	action := a.NewAction(c, cli.JoinPath("v1", "topic-defaults", "change"))
	var preview apitypes.DefaultsChange
	if err := action.Preview(ctx, apitypes.DefaultsChangeRequest{Configs: *configsPatch(changes)}, &preview); err != nil {
		return err
	}
	if err := action.Confirm(&preview.Effect, false); err != nil {
		return err
	}
	preview.Request.UnfinishedJobs = action.Accepts(preview.Request.UnfinishedJobs)
	preview.Request.MaxRecords = action.Limit(preview.Request.MaxRecords)
	return action.Run(ctx, preview.Request, nil)
}
