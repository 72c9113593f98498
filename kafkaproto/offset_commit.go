package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// OffsetCommit, versions 1 to 10.
//
//	1    commit timestamp, only in this version
//	2-4  retention time
//	3    throttle_time_ms
//	6    leader epoch
//	7    group instance id
//	8    flexible
//	9    GROUP_ID_NOT_FOUND instead of ILLEGAL_GENERATION for a member of a group that does not exist
//	10   topic ids instead of names
//
// Unknown and unauthorized partitions fail individually, and the rest go to the coordinator. The response is deferred
// until the offsets are durable, and the connection keeps reading meanwhile.
//
// A commit by a non-member requires no extra permission, because the caller could join the empty group and commit as
// its only member.
//
// Differences from Kafka: version 1 is still supported, because Sarama 1.38 sends it. Kafka 3 counts retention from its
// commit timestamp. Felix ignores the timestamp, so that a client's clock cannot expire an offset early.

// responseIndex locates a partition's entry in an OffsetCommit or OffsetDelete response.
type responseIndex struct{ topic, partition int }

func handleOffsetCommit(c *call) {
	req := c.req.(*kmsg.OffsetCommitRequest)
	resp := c.emptyResponse().(*kmsg.OffsetCommitResponse)
	key, groupErr := c.authorizeGroup(req.Group, broker.GroupConsume)
	commit := &groups.CommitRequest{
		User: c.caller().Owner().User,
		Key:  key, MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), Generation: req.Generation,
		RetentionMs: req.RetentionTimeMillis, ClassicOnly: c.version < 9,
	}
	if c.version < 2 || c.version > 4 {
		commit.RetentionMs = -1
	}
	var indexes []responseIndex
	image := c.image()
	resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(req.Topics))
	for i := range req.Topics {
		requested, out := &req.Topics[i], &resp.Topics[i]
		out.Default()
		out.Topic, out.TopicID = requested.Topic, requested.TopicID
		out.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(requested.Partitions))
		t, err := c.authorizeOffsetTopic(image, requested.Topic, requested.TopicID)
		if groupErr != nil {
			err = groupErr
		}
		for j := range requested.Partitions {
			p := &requested.Partitions[j]
			out.Partitions[j].Default()
			out.Partitions[j].Partition = p.Partition
			partitionErr := err
			if err == nil && (p.Partition < 0 || int(p.Partition) >= len(t.Partitions)) {
				partitionErr = errNoPartition
			}
			if partitionErr != nil {
				out.Partitions[j].ErrorCode = c.errorCode(partitionErr)
				continue
			}
			indexes = append(indexes, responseIndex{i, j})
			commit.Offsets = append(commit.Offsets, groups.OffsetCommit{
				Topic: t.ID, Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch,
				Metadata: orEmpty(p.Metadata),
			})
		}
	}
	if len(indexes) == 0 {
		c.reply(resp)
		return
	}
	mayBeReset, byTool := isNonMemberCommit(req), isAdminTool(c.clientID)
	done := deferResponse(c, batchResult{err: groups.ErrNotCoordinator}, func(c *call, res batchResult) {
		for i, at := range indexes {
			resp.Topics[at.topic].Partitions[at.partition].ErrorCode = c.errorCode(res.errAt(i))
		}
		if mayBeReset {
			c.auditReset(commit, res, byTool)
		}
		c.reply(resp)
	})
	c.srv.opts.Groups.Commit(commit, func(err error, itemErrs []error) { done(batchResult{err, itemErrs}) })
}

// authorizeOffsetTopic looks up a topic for OffsetCommit, TxnOffsetCommit or OffsetFetch, by name or by ID, as the
// request's version does. It fails with errForbidden, errNoTopic or errNoTopicID.
func (c *call) authorizeOffsetTopic(image *metadata.Image, name string, id ids.TopicID) (*metadata.Topic, error) {
	action, firstWithID := broker.StreamSubscribe, int16(10)
	switch kmsg.Key(c.api.key) {
	case kmsg.OffsetFetch:
		action = broker.TopicDescribe
	case kmsg.TxnOffsetCommit:
		firstWithID = 6
	default:
	}
	if c.version < firstWithID {
		return c.authorizeTopic(image, name, action)
	}
	t := c.srv.topicByID(image, c.caller().Tenant, id)
	if t == nil && c.syncMetadata() {
		t = c.srv.topicByID(c.image(), c.caller().Tenant, id)
	}
	switch {
	case t == nil:
		return nil, errNoTopicID
	case !c.caller().Allowed(action, t.Namespace, t.Name):
		return nil, errForbidden
	default:
		return t, nil
	}
}
