package raw_test

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Acknowledgement types.
const (
	ackAccept  = 1
	ackRelease = 2
	ackRenew   = 4
)

type ackBatch = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

func acks(first, last int64, types ...int8) ackBatch {
	return ackBatch{FirstOffset: first, LastOffset: last, AcknowledgeTypes: types}
}

// shareMember is a share consumer of a topic with one partition. It has its own connection.
type shareMember struct {
	*client
	group, topic, id    string
	topicUUID           [16]byte
	epoch, sessionEpoch int32
}

// newShareMember returns a consumer of a new topic and group, which it has not joined.
func newShareMember(t *testing.T) *shareMember {
	c := dial(t)
	topic := c.newTopic(1)
	return &shareMember{client: c, group: newGroup(t), topic: topic, id: rand.Text(), topicUUID: c.topicID(topic)}
}

// newShareQueue returns a member with an open session, after producing one batch of n records.
func newShareQueue(t *testing.T, n int) *shareMember {
	m := newShareMember(t).open()
	m.add(n)
	return m
}

// sibling returns another consumer of the same group, which has not joined.
func (m *shareMember) sibling() *shareMember {
	return &shareMember{client: dial(m.t), group: m.group, topic: m.topic, id: rand.Text(), topicUUID: m.topicUUID}
}

func (m *shareMember) add(n int) {
	m.mustProduce(m.topic, 0, valueBatch(slices.Repeat([]string{"job"}, n)...))
}

func (m *shareMember) beat(epoch int32) *kmsg.ShareGroupHeartbeatResponse {
	resp := do[*kmsg.ShareGroupHeartbeatResponse](m.client, &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: m.group, MemberID: m.id, MemberEpoch: epoch, SubscribedTopicNames: []string{m.topic},
	})
	if resp.ErrorCode == 0 {
		m.epoch = resp.MemberEpoch
	}
	return resp
}

func (m *shareMember) join() *shareMember {
	await(m.t, "an assignment", func() bool {
		a := m.beat(m.epoch).Assignment
		return a != nil && len(a.TopicPartitions) > 0
	})
	return m
}

// open starts a new group at offset 0, joins it and opens a session.
func (m *shareMember) open() *shareMember {
	await(m.t, "the start offset", func() bool { return m.alterOffset(0) == 0 && m.offsets(1).StartOffset == 0 })
	m.join().send(m.fetchRequest(1))
	return m
}

// fetchRequest returns the next request of the session, for exactly up to n records.
func (m *shareMember) fetchRequest(n int32) *kmsg.ShareFetchRequest {
	return &kmsg.ShareFetchRequest{
		Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: m.sessionEpoch, MaxWaitMillis: 20,
		MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: n, BatchSize: n, ShareAcquireMode: 1,
		Topics: []kmsg.ShareFetchRequestTopic{
			{TopicID: m.topicUUID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)},
		},
	}
}

// send returns the response's partition, with any top-level error as its error code.
func (m *shareMember) send(req *kmsg.ShareFetchRequest) (p kmsg.ShareFetchResponseTopicPartition) {
	resp := do[*kmsg.ShareFetchResponse](m.client, req)
	if p.ErrorCode = resp.ErrorCode; p.ErrorCode == 0 {
		m.sessionEpoch = req.ShareSessionEpoch + 1
	}
	if len(resp.Topics) > 0 {
		p = resp.Topics[0].Partitions[0]
	}
	return p
}

// awaitRecords repeats req until it acquires records.
func (m *shareMember) awaitRecords(req *kmsg.ShareFetchRequest) (p kmsg.ShareFetchResponseTopicPartition) {
	await(m.t, "records", func() bool {
		req.ShareSessionEpoch = m.sessionEpoch
		p = m.send(req)
		return len(p.AcquiredRecords) > 0
	})
	return p
}

func (m *shareMember) acquire(n int32) string {
	return formatAcquired(m.awaitRecords(m.fetchRequest(n)))
}

// formatAcquired merges adjacent ranges with the same delivery count.
func formatAcquired(p kmsg.ShareFetchResponseTopicPartition) string {
	var out []string
	for rest := p.AcquiredRecords; len(rest) > 0; {
		r := rest[0]
		rest = rest[1:]
		for len(rest) > 0 && rest[0].FirstOffset == r.LastOffset+1 && rest[0].DeliveryCount == r.DeliveryCount {
			r.LastOffset, rest = rest[0].LastOffset, rest[1:]
		}
		out = append(out, fmt.Sprintf("%d-%d delivery %d", r.FirstOffset, r.LastOffset, r.DeliveryCount))
	}
	return cmp.Or(strings.Join(out, ", "), "none")
}

func (m *shareMember) ack(batches ...ackBatch) int16 {
	return m.ackWith(kmsg.ShareAcknowledgeRequest{Version: 2, ShareSessionEpoch: m.sessionEpoch}, batches...)
}

// ackWith completes req, and returns the top-level error or else that of the partition.
func (m *shareMember) ackWith(req kmsg.ShareAcknowledgeRequest, batches ...ackBatch) int16 {
	req.GroupID, req.MemberID = &m.group, &m.id
	if len(batches) > 0 {
		partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: batches}}
		req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: m.topicUUID, Partitions: partitions}}
	}
	resp := do[*kmsg.ShareAcknowledgeResponse](m.client, &req)
	if resp.ErrorCode == 0 {
		m.sessionEpoch = req.ShareSessionEpoch + 1
	}
	if len(resp.Topics) == 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].Partitions[0].ErrorCode
}

func (m *shareMember) describe() kmsg.ShareGroupDescribeResponseGroup {
	req := &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{m.group}}
	return do[*kmsg.ShareGroupDescribeResponse](m.client, req).Groups[0]
}

func (m *shareMember) allOffsets(version int16) kmsg.DescribeShareGroupOffsetsResponseGroup {
	return do[*kmsg.DescribeShareGroupOffsetsResponse](m.client, &kmsg.DescribeShareGroupOffsetsRequest{
		Version: version, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: m.group}},
	}).Groups[0]
}

func (m *shareMember) offsets(version int16) kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition {
	if g := m.allOffsets(version); len(g.Topics) > 0 {
		return g.Topics[0].Partitions[0]
	}
	return kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{StartOffset: -1}
}

func (m *shareMember) alterOffset(to int64) int16 {
	resp := do[*kmsg.AlterShareGroupOffsetsResponse](m.client, &kmsg.AlterShareGroupOffsetsRequest{
		GroupID: m.group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
			{Topic: m.topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: to}}},
		},
	})
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].Partitions[0].ErrorCode
}

func (m *shareMember) deleteOffsets() int16 {
	resp := do[*kmsg.DeleteShareGroupOffsetsResponse](m.client, &kmsg.DeleteShareGroupOffsetsRequest{
		GroupID: m.group, Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: m.topic}},
	})
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].ErrorCode
}
