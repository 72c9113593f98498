package tenantcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

var quotaHeader = []string{"ENTITY", "PRODUCER BYTES/S", "CONSUMER BYTES/S"}

func quotaRows(list []kafka.ClientQuota) [][]string {
	rows := make([][]string, len(list))
	for i, q := range list {
		rows[i] = []string{q.Entity.String(), "-", "-"}
		for k, key := range []string{kafka.ProducerByteRate, kafka.ConsumerByteRate} {
			if limit := q.Limits[key]; limit > 0 {
				rows[i][1+k] = kafka.FormatQuota(limit)
			}
		}
	}
	return rows
}

func (a *app) clientQuotaCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List client quotas", Args: cli.NoArgs,
		Example: "  felixctl quota client ls",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
				quotas, err := c.ClientQuotas(ctx)
				if err != nil {
					return err
				}
				return a.PrintResult(quotas, quotaHeader, quotaRows(quotas))
			})
		},
	}

	set := &cobra.Command{
		Use: "set", Short: "Limit the byte rates of a user or client ID on each node", Args: cli.NoArgs,
		Example: "  felixctl quota client set --name user=billing --producer-byte-rate 10MB\n" +
			"  felixctl quota client set --default user --consumer-byte-rate 50MB",
	}
	limits := map[string]float64{}
	for _, key := range []string{kafka.ProducerByteRate, kafka.ConsumerByteRate} {
		set.Flags().Func(strings.ReplaceAll(key, "_", "-"), "`bytes` per second, or \"unlimited\"", func(text string) error {
			limit, err := units.ByteRate.ParseLimit(text, units.Words{"unlimited": 0})
			limits[key] = float64(limit)
			return err
		})
	}
	remove := &cobra.Command{
		Use: "rm", Aliases: []string{"remove", "delete"}, Short: "Remove the limits of a user or client ID", Args: cli.NoArgs,
		Example: "  felixctl quota client rm --name user=billing",
	}
	a.changeClientQuota(set, "set", limits)
	a.changeClientQuota(remove, "removed", map[string]float64{kafka.ProducerByteRate: 0, kafka.ConsumerByteRate: 0})
	return cli.ParentCommand("client", "Limit the byte rates of Kafka users and client IDs", nil, list, set, remove)
}

// changeClientQuota makes cmd apply limits to the entity that its flags name. The flags are those of rpk.
func (a *app) changeClientQuota(cmd *cobra.Command, verb string, limits map[string]float64) {
	entity := kafka.QuotaEntity{}
	add := func(kind string, name *string) error {
		if _, repeated := entity[kind]; repeated || kind != kafka.UserEntity && kind != kafka.ClientEntity {
			return cli.UsageErrorf("the type must be user or client-id, each at most once")
		}
		entity[kind] = name
		return nil
	}
	cmd.Flags().Func("name", "`user=NAME` or client-id=NAME; give both types for a combination", func(text string) error {
		kind, name, _ := strings.Cut(text, "=")
		if name == "" {
			return cli.UsageErrorf("expected user=NAME or client-id=NAME")
		}
		return add(kind, &name)
	})
	cmd.Flags().Func("default", "`type` (user or client-id) whose names without a quota of their own are meant",
		func(kind string) error { return add(kind, nil) })
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if len(entity) == 0 {
			return cli.UsageErrorf("specify --name or --default, as in --name user=billing")
		}
		if len(limits) == 0 {
			return cli.UsageErrorf("nothing to change: specify --producer-byte-rate or --consumer-byte-rate")
		}
		return kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
			quota := kafka.ClientQuota{Entity: entity, Limits: limits}
			if err := c.SetClientQuotas(ctx, quota); err != nil {
				return err
			}
			return a.PrintDone(quota, "%s the quota of %v", verb, entity)
		})
	}
}
