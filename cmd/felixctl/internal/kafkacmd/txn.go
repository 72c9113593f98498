package kafkacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) txnCommand() *cobra.Command {
	return cli.ParentCommand("txn", "List, describe and abort Kafka transactions", []string{"transactions"},
		a.txnListCommand(), a.txnDescribeCommand(), a.txnAbortCommand())
}

// txnView describes a transactional ID.
type txnView struct {
	ID            string   `json:"transactional_id"`
	State         string   `json:"state"`
	AgeMs         int64    `json:"age_ms"` // -1 if no transaction is open
	TimeoutMs     int32    `json:"timeout_ms"`
	ProducerID    int64    `json:"producer_id"`
	ProducerEpoch int16    `json:"producer_epoch"`
	Coordinator   int32    `json:"coordinator"`
	Partitions    []string `json:"partitions"` // as TOPIC:PARTITION

	startedAt int64
}

const txnOngoing = "Ongoing"

var openTxnStates = []string{txnOngoing, "PrepareCommit", "PrepareAbort"}

func (v *txnView) age() string {
	if v.AgeMs < 0 {
		return "-"
	}
	return (time.Duration(v.AgeMs) * time.Millisecond).String()
}

// withClient calls f with a new client, within the command's timeout.
func (a *app) withClient(ctx context.Context, f func(context.Context, *kafkaClient) error, opts ...kgo.Opt) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	c, err := a.connect(ctx, opts...)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(ctx, c)
}

// transactions describes those of the IDs that exist, sorted by ID.
func (c *kafkaClient) transactions(ctx context.Context, names ...string) ([]txnView, error) {
	views := []txnView{}
	if len(names) == 0 {
		return views, nil
	}
	described, err := c.admin.DescribeTransactions(ctx, names...)
	if err != nil {
		return nil, kafkaError("describe transactions", err, "")
	}
	for _, d := range described.Sorted() {
		if errors.Is(d.Err, kerr.TransactionalIDNotFound) {
			continue
		} else if d.Err != nil {
			return nil, kafkaError("describe transaction "+d.TxnID, d.Err, "")
		}
		v := txnView{
			ID: d.TxnID, State: d.State, AgeMs: -1, TimeoutMs: d.TimeoutMillis, ProducerID: d.ProducerID,
			ProducerEpoch: d.ProducerEpoch, Coordinator: d.Coordinator, Partitions: []string{},
			startedAt: d.StartTimestamp,
		}
		if slices.Contains(openTxnStates, d.State) && d.StartTimestamp >= 0 {
			v.AgeMs = max(time.Now().UnixMilli()-d.StartTimestamp, 0)
		}
		for _, t := range d.Topics.Sorted() {
			for _, p := range t.Partitions {
				v.Partitions = append(v.Partitions, fmt.Sprintf("%s:%d", t.Topic, p))
			}
		}
		views = append(views, v)
	}
	return views, nil
}

func (a *app) transaction(ctx context.Context, id string) (v txnView, err error) {
	err = a.withClient(ctx, func(ctx context.Context, c *kafkaClient) error {
		views, err := c.transactions(ctx, id)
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
		states := openTxnStates
		if *all {
			states = nil
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *kafkaClient) error {
			listed, err := c.admin.ListTransactions(ctx, nil, states)
			if err != nil {
				return kafkaError("list transactions", err, "")
			}
			views, err := c.transactions(ctx, listed.TransactionalIDs()...)
			if err != nil {
				return err
			}
			table := make([][]string, len(views))
			for i, v := range views {
				table[i] = []string{v.ID, v.State, v.age(), cli.OrDash(strings.Join(v.Partitions, " "))}
			}
			return a.PrintResult(views, []string{"TRANSACTIONAL ID", "STATE", "AGE", "PARTITIONS"}, table)
		})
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
				{"age", v.age()},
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
			if v.State != txnOngoing {
				return cli.RejectedErrorf("%q has no ongoing transaction: its state is %s", v.ID, v.State)
			}
			if err := a.Confirm(fmt.Sprintf("abort the transaction of %q, open for %s", v.ID, v.age())); err != nil {
				return err
			}
			if err := a.withClient(cmd.Context(), v.abort, kgo.TransactionalID(v.ID),
				kgo.TransactionTimeout(time.Duration(v.TimeoutMs)*time.Millisecond)); err != nil {
				return err
			}
			return a.PrintDone(map[string]any{"transactional_id": v.ID, "aborted": true}, "aborted transaction %q", v.ID)
		},
	}
}

// abort initializes c, which has the same transactional ID. That fences the producer and aborts its transaction.
func (v *txnView) abort(ctx context.Context, c *kafkaClient) error {
	switch now, err := c.transactions(ctx, v.ID); { // the confirmation may have taken a while
	case err != nil:
		return err
	case len(now) == 0 || now[0].State != txnOngoing || now[0].startedAt != v.startedAt:
		return cli.RejectedErrorf("the transaction of %q has ended in the meantime", v.ID)
	}
	_, _, err := c.ProducerID(ctx)
	return kafkaError("abort transaction "+v.ID, err, "")
}
