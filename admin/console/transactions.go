package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/kafka"
)

// maxTransactions limits the rows of the page, which shows the oldest transactions.
const maxTransactions = 200

func transactionScreens() []screen {
	id := func(r *request) string { return r.raw("id") }
	return []screen{{
		path: "/transactions", section: "transactions", template: "transactions", load: loadTransactions,
		actions: map[string]action{"abort": {
			command: func(r *request) command { return felixctl("txn", "abort").arg(id(r)).on("yes", true) },
			confirm: func(r *request) string { return r.value("id") }, run: abortTransaction,
		}},
	}}
}

type transaction struct {
	kafka.Transaction
	Started      time.Time
	Age, Timeout time.Duration
}

// blockedShard is a shard in which read_committed consumers wait for an open transaction.
type blockedShard struct {
	Topic, Link     string
	Shard           int32
	LastStable, End int64
	Waiting         int64
}

type transactionList struct {
	Transactions []transaction
	Total        int
	Blocked      []blockedShard
}

func loadTransactions(r *request) (any, error) {
	c, err := r.groupAdmin()
	if err != nil {
		return nil, err
	}
	open, err := c.ListTransactions(r.ctx, false)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(open, func(a, b kafka.Transaction) int { return cmp.Compare(a.StartedAt, b.StartedAt) })
	list, topics := transactionList{Total: len(open)}, map[string]bool{}
	for _, t := range open[:min(len(open), maxTransactions)] {
		list.Transactions = append(list.Transactions, transaction{
			t, time.UnixMilli(t.StartedAt),
			time.Duration(max(t.AgeMs, 0)) * time.Millisecond, time.Duration(t.TimeoutMs) * time.Millisecond,
		})
		for _, p := range t.Partitions {
			topic, _, _ := strings.Cut(p, ":")
			topics[topic] = true
		}
	}
	if len(topics) > 0 { // an empty list would request every topic
		list.Blocked = r.blockedShards(c, slices.Collect(maps.Keys(topics)))
	}
	return list, nil
}

// blockedShards omits the shards that are offline or that the user may not describe.
func (r *request) blockedShards(c *kafka.Client, topics []string) (blocked []blockedShard) {
	stable, _ := c.Admin.ListCommittedOffsets(r.ctx, topics...)
	ranges, _ := c.LogRanges(r.ctx, topics)
	for _, p := range kafka.SortedPartitions(ranges) {
		o, ok := stable.Lookup(p.Topic, p.Index)
		if end := ranges[p].End; ok && o.Err == nil && 0 <= o.Offset && o.Offset < end {
			blocked = append(blocked, blockedShard{p.Topic, topicLink(p.Topic), p.Index, o.Offset, end, end - o.Offset})
		}
	}
	return blocked
}

// abortTransaction aborts the transaction that the page showed, and not a later one with the same ID.
func abortTransaction(r *request) (outcome, error) {
	c, err := r.groupAdmin()
	if err != nil {
		return outcome{}, err
	}
	found, err := c.Transactions(r.ctx, r.raw("id"))
	if err != nil {
		return outcome{}, err
	} else if len(found) == 0 {
		return outcome{}, notFound("The transactional ID does not exist.")
	}
	t := found[0]
	if t.StartedAt, err = r.number("started", -1); err != nil {
		return outcome{}, err
	}
	producer, err := r.newKafkaClient(t.AbortOptions()...)
	if err != nil {
		return outcome{}, err
	}
	defer producer.Close()
	return outcome{message: "Aborted the transaction of " + t.ID + ".", next: link("transactions")},
		t.Abort(r.ctx, kafka.New(producer))
}
