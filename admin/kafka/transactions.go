package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Transaction describes a transactional ID.
type Transaction struct {
	ID            string   `json:"transactional_id"`
	State         string   `json:"state"`
	AgeMs         int64    `json:"age_ms"` // -1 if no transaction is open
	TimeoutMs     int32    `json:"timeout_ms"`
	ProducerID    int64    `json:"producer_id"`
	ProducerEpoch int16    `json:"producer_epoch"`
	Coordinator   int32    `json:"coordinator"`
	Partitions    []string `json:"partitions"` // as TOPIC:PARTITION

	// StartedAt is the Unix time in milliseconds at which the latest transaction started.
	StartedAt int64 `json:"-"`
}

// TxnOngoing is the only state in which a transaction can be aborted.
const TxnOngoing = "Ongoing"

var openTxnStates = []string{TxnOngoing, "PrepareCommit", "PrepareAbort"}

// ListTransactions describes the open transactions or, if all is set, every transactional ID. After an error, it also
// returns those that it has found.
func (c *Client) ListTransactions(ctx context.Context, all bool) ([]Transaction, error) {
	states := openTxnStates
	if all {
		states = nil
	}
	listCtx, cancel := c.WithStepTimeout(ctx)
	defer cancel()
	listed, err := c.Admin.ListTransactions(listCtx, nil, states)
	listErr := Wrap("list transactions", c.listError(listCtx, err, "__transaction_state"), "")
	ctx, cancel = c.WithStepTimeout(ctx)
	defer cancel()
	views, err := c.Transactions(ctx, listed.TransactionalIDs()...)
	return views, cmp.Or(listErr, err)
}

// AbortOptions returns the options of the client that Abort needs.
func (v *Transaction) AbortOptions() []kgo.Opt {
	return []kgo.Opt{kgo.TransactionalID(v.ID), kgo.TransactionTimeout(time.Duration(v.TimeoutMs) * time.Millisecond)}
}

// Transactions describes those of the IDs that exist, sorted by ID. After an error, some are missing.
func (c *Client) Transactions(ctx context.Context, names ...string) ([]Transaction, error) {
	views := []Transaction{}
	if len(names) == 0 {
		return views, nil
	}
	described, err := c.Admin.DescribeTransactions(ctx, names...)
	err = Wrap("describe transactions", err, "")
	for _, d := range described.Sorted() {
		if errors.Is(d.Err, kerr.TransactionalIDNotFound) {
			continue
		} else if d.Err != nil {
			err = cmp.Or(err, Wrap("describe transaction "+d.TxnID, d.Err, ""))
			continue
		}
		v := Transaction{
			ID: d.TxnID, State: d.State, AgeMs: -1, TimeoutMs: d.TimeoutMillis, ProducerID: d.ProducerID,
			ProducerEpoch: d.ProducerEpoch, Coordinator: d.Coordinator, Partitions: []string{},
			StartedAt: d.StartTimestamp,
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
	return views, err
}

// Abort initializes c, which has the same transactional ID. That fences the producer and aborts its transaction.
func (v *Transaction) Abort(ctx context.Context, c *Client) error {
	switch now, err := c.Transactions(ctx, v.ID); { // the confirmation may have taken a while
	case err != nil:
		return err
	case len(now) == 0 || now[0].State != TxnOngoing || now[0].StartedAt != v.StartedAt:
		return rejectedf("the transaction of %q has ended in the meantime", v.ID)
	}
	_, _, err := c.ProducerID(ctx)
	return Wrap("abort transaction "+v.ID, err, "")
}
