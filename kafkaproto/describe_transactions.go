package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
)

// DescribeTransactions, version 0.
//
// The response omits topics that the caller may not describe. A repeated ID is returned once.

func handleDescribeTransactions(c *call) {
	resp := c.emptyResponse().(*kmsg.DescribeTransactionsResponse)
	seen := keyCounts[string]{}
	for _, id := range c.req.(*kmsg.DescribeTransactionsRequest).TransactionalIDs {
		if !seen.markHandled(id) {
			out := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id}
			out.ErrorCode = c.errorCode(c.describeTransaction(&out))
			resp.TransactionStates = append(resp.TransactionStates, out)
		}
	}
	c.reply(resp)
}

func (c *call) describeTransaction(out *kmsg.DescribeTransactionsResponseTransactionState) error {
	key, err := c.authorizeTransaction(out.TransactionalID, broker.TransactionDescribe)
	if err != nil {
		return err
	}
	if err := c.stopped(); err != nil {
		return err
	}
	t, err := c.transactions().Describe(c.context(), key)
	if err != nil {
		return err
	}
	out.State, out.TimeoutMillis, out.StartTimestamp = t.State.String(), t.TimeoutMs, t.StartedAt
	out.ProducerID, out.ProducerEpoch = t.Producer.ID, t.Producer.Epoch
	for _, id := range t.Partitions {
		topic := c.srv.topicByID(c.image(), key.Tenant, id.Topic)
		if topic == nil || !mayDescribe(c.caller(), topic.Namespace, topic.Name) {
			continue
		}
		if name, n := topicNameOf(topic), len(out.Topics); n == 0 || out.Topics[n-1].Topic != name {
			out.Topics = append(out.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: name})
		}
		last := &out.Topics[len(out.Topics)-1]
		last.Partitions = append(last.Partitions, id.Partition)
	}
	return nil
}
