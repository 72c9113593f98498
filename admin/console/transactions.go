package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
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
	Problems     []string // why the lists are incomplete
}

func loadTransactions(r *request) (any, error) {
	c, err := r.groupAdmin()
	if err != nil {
		return nil, err
	}
	open, err := c.ListTransactions(r.ctx, false)
	if err != nil && len(open) == 0 {
		return nil, err
	}
	slices.SortStableFunc(open, func(a, b kafka.Transaction) int { return cmp.Compare(a.StartedAt, b.StartedAt) })
	list, topics := transactionList{Total: len(open)}, map[string]bool{}
	if err != nil {
		list.Problems = append(list.Problems, "Some transactions may be missing. "+messageOf(err))
	}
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
		list.Blocked, err = r.blockedShards(c, slices.Collect(maps.Keys(topics)))
		if err != nil && statusOf(err) != http.StatusForbidden {
			list.Problems = append(list.Problems, "Some blocked partitions may be missing. "+messageOf(err))
		}
	}
	return list, nil
}

// blockedShards omits the shards that it cannot check, and returns the error of the first.
func (r *request) blockedShards(c *kafka.Client, topics []string) (blocked []blockedShard, _ error) {
	ctx, cancel := c.WithStepTimeout(r.ctx)
	defer cancel()
	ranges, err := c.LogRanges(ctx, topics)
	keys := kafka.SortedPartitions(ranges)
	available := slices.DeleteFunc(slices.Clone(keys), func(p kafka.Partition) bool { return ranges[p].Err != nil })
	stable := c.StableOffsets(r.ctx, available)
	for _, p := range keys {
		o, end := stable[p], ranges[p].End
		switch failure := cmp.Or(ranges[p].Err, o.Err); {
		case statusOf(failure) == http.StatusNotFound: // the topic was deleted
		case failure != nil:
			err = cmp.Or(err, fmt.Errorf("partition %d of %s: %w", p.Index, p.Topic, failure))
		case 0 <= o.Offset && o.Offset < end:
			blocked = append(blocked, blockedShard{p.Topic, topicLink(p.Topic), p.Index, o.Offset, end, end - o.Offset})
		}
	}
	return blocked, err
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
