package kafkaproto

import (
	"context"
	"maps"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

// openTransactions describes every ID as an open transaction with the partitions that it receives from the channel.
type openTransactions struct {
	Transactions
	partitions chan []ids.ShardID
}

func (o openTransactions) Describe(context.Context, txn.Key) (txn.Transaction, error) {
	return txn.Transaction{Status: txn.Status{State: txn.Ongoing}, Partitions: <-o.partitions}, nil
}

// hiddenTopic allows everything except describing the topic of this name.
type hiddenTopic string

func (h hiddenTopic) Allowed(a broker.Action, _, name string) bool {
	return a != broker.TopicDescribe || name != string(h)
}

func TestDescribeTransactionsListsOnlyTopicsThatExistAndMayBeDescribed(t *testing.T) {
	for name, tc := range map[string]struct {
		deleted bool // a transaction keeps the partitions of a deleted topic until it ends
		hidden  hiddenTopic
		want    map[string][]int32
	}{
		"visible": {want: map[string][]int32{"a": {0}, "b": {0, 1}}},
		"deleted": {deleted: true, want: map[string][]int32{"b": {0, 1}}},
		"hidden":  {hidden: "a", want: map[string][]int32{"b": {0, 1}}},
	} {
		t.Run(name, func(t *testing.T) {
			open := openTransactions{partitions: make(chan []ids.ShardID, 1)}
			h, _ := newGroupHarness(t, func(o *Options) {
				o.Transactions, o.Anonymous = open, &Caller{Tenant: testTenant, Permissions: tc.hidden}
			})
			a, b := h.backend.addTopic("default", "a", 1), h.backend.addTopic("default", "b", 2)
			open.partitions <- []ids.ShardID{{Topic: a.ID}, {Topic: b.ID}, {Topic: b.ID, Partition: 1}}
			if tc.deleted {
				h.backend.update(func(builder *metadata.Builder) { builder.DeleteTopic(a) })
			}
			resp := h.dial().roundTrip(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"pay-1"}})
			state := resp.(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
			got := map[string][]int32{}
			for _, topic := range state.Topics {
				got[topic.Topic] = topic.Partitions
			}
			if state.ErrorCode != 0 || !maps.EqualFunc(got, tc.want, slices.Equal) {
				t.Errorf("got error %d and %v, want %v", state.ErrorCode, got, tc.want)
			}
		})
	}
}
