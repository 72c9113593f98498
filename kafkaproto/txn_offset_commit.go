package kafkaproto

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/txn"
)

// TxnOffsetCommit, versions 0 to 6.
//
//	2  leader epoch
//	3  flexible; member id, instance id and generation (KIP-447)
//	4  TRANSACTION_ABORTABLE
//	5  the group is added to the transaction implicitly (KIP-890)
//	6  topic ids instead of names; GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319)
//
// The request goes to the group's coordinator. Unknown and unauthorized partitions fail individually.

func handleTxnOffsetCommit(c *call) {
	req := c.req.(*kmsg.TxnOffsetCommitRequest)
	resp := c.emptyResponse().(*kmsg.TxnOffsetCommitResponse)
	key, keyErr := c.authorizeTransaction(req.TransactionalID, broker.TransactionWrite)
	group, groupErr := c.authorizeGroup(req.Group, broker.GroupConsume)
	commit := c.newTxnCommit(req, key, group)
	var indexes []responseIndex
	for i, requested := range req.Topics {
		t, topicErr := c.authorizeOffsetTopic(c.image(), requested.Topic, requested.TopicID)
		out := kmsg.TxnOffsetCommitResponseTopic{Topic: requested.Topic, TopicID: requested.TopicID}
		for j, p := range requested.Partitions {
			err := cmp.Or(keyErr, groupErr, checkPartition(t, topicErr, p.Partition))
			out.Partitions = append(out.Partitions,
				kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: c.errorCode(err)})
			if err == nil {
				indexes = append(indexes, responseIndex{i, j})
				commit.Offsets = append(commit.Offsets, groups.OffsetCommit{
					Topic: t.ID, Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch,
					Metadata: orEmpty(p.Metadata),
				})
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	var res batchResult
	if len(indexes) > 0 {
		res.itemErrs, res.err = c.srv.opts.Groups.CommitInTransaction(commit)
	}
	for i, at := range indexes {
		resp.Topics[at.topic].Partitions[at.partition].ErrorCode = c.errorCode(res.errAt(i))
	}
	c.reply(resp)
}

// newTxnCommit converts req, except for its offsets.
func (c *call) newTxnCommit(req *kmsg.TxnOffsetCommitRequest, key txn.Key, group groups.Key) *groups.TxnCommitRequest {
	return &groups.TxnCommitRequest{
		CommitRequest: groups.CommitRequest{
			User: c.caller().Owner().User,
			Key:  group, MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), Generation: req.Generation,
		},
		ProducerID: req.ProducerID, ProducerEpoch: req.ProducerEpoch,
		Verify: func() (int32, error) {
			res, err := c.transactions().Enlist(c.context(), &txn.Enlistment{
				Key: key, Producer: txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
				Partitions: c.offsetsShard(group), Add: c.version >= 5,
			})
			if len(res.Missing) > 0 {
				err = notInTransaction(c.version >= 4)
			}
			return res.CoordinatorEpoch, err
		},
	}
}
