package groupcmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
)

func (a *app) txnCommand() *cobra.Command {
	return cli.ParentCommand("txn", "List, describe and abort Kafka transactions", []string{"transactions"},
		a.txnListCommand(), a.txnDescribeCommand(), a.txnAbortCommand())
}

func formatAge(v kafka.Transaction) string {
	if v.AgeMs < 0 {
		return "-"
	}
	return (time.Duration(v.AgeMs) * time.Millisecond).String()
}

func (a *app) transaction(ctx context.Context, id string) (v kafka.Transaction, err error) {
	err = kafkaconn.WithClient(ctx, a.App, func(ctx context.Context, c *kafka.Client) error {
		views, err := c.Transactions(ctx, id)
		if len(views) == 0 {
			return cmp.Or[error](err, cli.NotFoundErrorf("transactional ID %q does not exist: see felixctl txn list --all", id))
		}
		v = views[0]
		return nil
	})
	return v, err
}

func (a *app) txnListCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List open transactions and the partitions that they block",
		Args: cli.NoArgs, Example: "  felixctl txn list",
	}
	all := list.Flags().Bool("all", false, "include transactional IDs without an open transaction")
	list.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := kafkaconn.Connect(cmd.Context(), a.App)
		if err != nil {
			return err
		}
		defer c.Close()
		views, err := c.ListTransactions(cmd.Context(), *all)
		if err != nil && len(views) == 0 {
			return err
		}
		table := make([][]string, len(views))
		for i, v := range views {
			table[i] = []string{v.ID, v.State, formatAge(v), cli.OrDash(strings.Join(v.Partitions, " "))}
		}
		return cmp.Or(a.PrintResult(views, []string{"TRANSACTIONAL ID", "STATE", "AGE", "PARTITIONS"}, table),
			cli.WithOp("the list is incomplete", err))
	}
	return list
}

func (a *app) txnDescribeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "describe ID", Short: "Show the state of a transactional ID", Args: cli.OneToNArgs(1),
		Example: "  felixctl txn describe payments-1",
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.transaction(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return a.PrintObject(v, [][]string{
				{"transactional id", v.ID},
				{"state", v.State},
				{"age", formatAge(v)},
				{"timeout", (time.Duration(v.TimeoutMs) * time.Millisecond).String()},
				{"producer", fmt.Sprintf("%d, epoch %d", v.ProducerID, v.ProducerEpoch)},
				{"coordinator", fmt.Sprint(v.Coordinator)},
				{"partitions", cli.OrDash(strings.Join(v.Partitions, " "))},
			})
		},
	}
}

func (a *app) txnAbortCommand() *cobra.Command {
	return &cobra.Command{
		Use: "abort ID", Short: "Abort an ongoing transaction and fence its producer", Args: cli.OneToNArgs(1),
		Example: "  felixctl txn abort payments-1 --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.transaction(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if v.State != kafka.TxnOngoing {
				return cli.RejectedErrorf("%q has no ongoing transaction: its state is %s", v.ID, v.State)
			}
			if err := a.Confirm(fmt.Sprintf("abort the transaction of %q, open for %s", v.ID, formatAge(v))); err != nil {
				return err
			}
			if err := kafkaconn.WithClient(cmd.Context(), a.App, v.Abort, v.AbortOptions()...); err != nil {
				return err
			}
			return a.PrintDone(map[string]any{"transactional_id": v.ID, "aborted": true}, "aborted transaction %q", v.ID)
		},
	}
}
