package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "share.epochs",
		What: "heartbeat to a missing group; with the previous epoch; with a future epoch; from an unknown member",
		Want: "GROUP_ID_NOT_FOUND (69); 0; FENCED_MEMBER_EPOCH (110); UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "share.describe",
		What: "type and protocol type in ListGroups, filtered by state and type; ShareGroupDescribe",
		Want: "share, share; Stable, simple, 2 members",
	},
	Case{
		ID: "share.other-apis",
		What: "on a share group: JoinGroup; Heartbeat; ConsumerGroupHeartbeat; ConsumerGroupDescribe; " +
			"OffsetCommit; OffsetDelete",
		Want: "INCONSISTENT_GROUP_PROTOCOL (23); UNKNOWN_MEMBER_ID (25); GROUP_ID_NOT_FOUND (69); " +
			"GROUP_ID_NOT_FOUND (69); GROUP_ID_NOT_FOUND (69); GROUP_ID_NOT_FOUND (69)",
	},
	Case{
		ID:   "share.other-type",
		What: "on a classic group: ShareGroupHeartbeat; ShareGroupDescribe; AlterShareGroupOffsets",
		Want: "GROUP_ID_NOT_FOUND (69); GROUP_ID_NOT_FOUND (69); GROUP_ID_NOT_FOUND (69)",
	},
	Case{
		ID:        "share.long-id",
		What:      "join a group whose ID has 256 bytes",
		Want:      "INVALID_REQUEST (42)",
		WantKafka: "0",
		Why:       "The ID is also the name of a queue",
	},
	Case{ID: "share.offsets-unknown", What: "DescribeShareGroupOffsets of a missing group", Want: "0, 0 topics"},
	Case{
		ID:   "share.offsets-alter",
		What: "set a missing group's start offset to 4 of 10; fetch",
		Want: "0, Empty, lag 6; 4-9 delivery 1",
	},
	Case{
		ID:   "share.offsets-members",
		What: "with a member: AlterShareGroupOffsets; DeleteShareGroupOffsets; DeleteGroups",
		Want: "NON_EMPTY_GROUP (68); NON_EMPTY_GROUP (68); NON_EMPTY_GROUP (68)",
	},
	Case{
		ID:        "share.offsets-range",
		What:      "set the start offset beyond the end of the log",
		Want:      "INVALID_REQUEST (42)",
		WantKafka: "0",
		Why:       "A queue's position is always within the log",
	},
	Case{
		ID:   "share.offsets-delete",
		What: "DeleteShareGroupOffsets twice; DeleteGroups; ShareGroupDescribe",
		Want: "0; UNKNOWN_TOPIC_OR_PARTITION (3); 0; GROUP_ID_NOT_FOUND (69)",
	},
	Case{
		ID:   "share.start",
		What: "records that arrive between the join and the first fetch",
		Want: "skipped: true",
	},
	Case{
		ID:   "share.added-partition",
		What: "first fetch from a partition that was added, and got 5 records, while the group had a member; had none",
		Want: "0-4 delivery 1; 0-4 delivery 1",
	},
	Case{
		ID:        "share.no-leader-hint",
		What:      "CurrentLeader in a successful ShareFetch",
		Want:      "-1",
		WantKafka: "0",
		Why:       "Clients can mistake 0 for a broker's ID",
	},
	Case{
		ID:   "share.whole-batches",
		What: "ShareFetch v1 for 3 records of a batch of 10; ShareAcknowledge v1",
		Want: "0-9 delivery 1; 0",
	},
	Case{
		ID:   "share.record-limit",
		What: "ShareFetch in acquire mode 1 for 3 records of a batch of 10",
		Want: "10-12 delivery 1, 10 records sent",
	},
	Case{
		ID: "share.session-errors",
		What: "fetch without a session; with a wrong epoch; ShareAcknowledge with epoch 0; fetch with epoch 0 and" +
			" acknowledgements; member ID of 37 bytes",
		Want: "SHARE_SESSION_NOT_FOUND (122); INVALID_SHARE_SESSION_EPOCH (123); INVALID_SHARE_SESSION_EPOCH " +
			"(123); INVALID_REQUEST (42); INVALID_REQUEST (42)",
	},
	Case{ID: "share.not-a-member", What: "fetch without joining the group", Want: "0-3 delivery 1"},
	Case{ID: "share.session-replace", What: "reopen a session; accept a record that it held before", Want: "0; 0"},
	Case{
		ID:   "share.session-close",
		What: "close a session that holds 1-3, accepting 1; another member fetches",
		Want: "0; 2-3 delivery 2",
	},
	Case{
		ID:   "share.disconnect",
		What: "fetch after the holder of a second delivery has disconnected",
		Want: "2-3 delivery 3",
	},
	Case{
		ID:   "share.ack-atomic",
		What: "accept another member's record; that and an own record; the own record alone; the same again",
		Want: "INVALID_RECORD_STATE (121); INVALID_RECORD_STATE (121); 0; INVALID_RECORD_STATE (121)",
	},
	Case{
		ID: "share.ack-invalid",
		What: "acknowledge an undelivered offset; a reversed range; overlapping ranges; with too few types; no " +
			"type; an unknown type; a renewal without IsRenewAck",
		Want: "INVALID_REQUEST (42); INVALID_REQUEST (42); INVALID_REQUEST (42); INVALID_REQUEST (42); " +
			"INVALID_REQUEST (42); INVALID_REQUEST (42); INVALID_REQUEST (42)",
	},
	Case{
		ID:   "share.ack-below-start",
		What: "accept the first records after those errors; again, below the start offset",
		Want: "0; 0",
	},
	Case{
		ID:   "share.ack-in-fetch",
		What: "fetch that accepts another member's record: acknowledgement error; fetch error; records",
		Want: "INVALID_RECORD_STATE (121); 0; 10-10 delivery 1",
	},
	Case{
		ID:   "share.poison",
		What: "sizes of the first five deliveries of 16 records that are always released",
		Want: "[16 16 16 8 1]",
	},
	Case{
		ID:   "share.renew",
		What: "after three lock periods, accept a renewed record; one that was not renewed; fetch",
		Want: "0; INVALID_RECORD_STATE (121); 1-1 delivery 2",
	},
)

func TestShareMembership(t *testing.T) {
	m := newShareMember(t)
	missing := m.beat(1).ErrorCode
	previous := m.join().epoch
	m.sibling().join()
	await(t, "a new epoch", func() bool { return m.beat(m.epoch).MemberEpoch > previous })
	expect(t, "share.epochs", codeNames(missing, m.beat(previous).ErrorCode, m.beat(m.epoch+9).ErrorCode,
		m.sibling().beat(1).ErrorCode))
	listed, d := m.listGroups(5, []string{"stable"}, []string{"share"})[m.group], m.describe()
	expect(t, "share.describe", fmt.Sprintf("%s, %s; %s, %s, %d members",
		listed.GroupType, listed.ProtocolType, d.GroupState, d.Assignor, len(d.Members)))

	offsetDelete, _ := m.offsetDelete(m.group, m.topic)
	expect(t, "share.other-apis", codeNames(
		do[*kmsg.JoinGroupResponse](m.client, newMember(t, m.group).joinRequest()).ErrorCode,
		m.heartbeat(m.group, m.id, nil, 1), m.newConsumer(m.group, m.topic).beat().ErrorCode,
		m.describeConsumerGroup(1, m.group).ErrorCode,
		m.commit(commitRequest(9, m.group, m.topic, map[int32]int64{0: 0}))[0], offsetDelete,
	))
	m.group = newStableGroup(t, 1, nil)[0].group
	expect(t, "share.other-type", codeNames(m.beat(0).ErrorCode, m.describe().ErrorCode, m.alterOffset(0)))
	m.group = strings.Repeat("g", 256)
	m.awaitCoordinator(m.group)
	expect(t, "share.long-id", codeName(m.beat(0).ErrorCode))
}

func TestShareOffsets(t *testing.T) {
	m := newShareMember(t)
	g := m.allOffsets(1)
	expect(t, "share.offsets-unknown", fmt.Sprintf("%s, %d topics", codeName(g.ErrorCode), len(g.Topics)))
	m.add(10)
	code := m.alterOffset(4)
	await(t, "the new offset", func() bool { return m.offsets(0).StartOffset == 4 })
	expect(t, "share.offsets-alter", fmt.Sprintf("%s, %s, lag %d; %s",
		codeName(code), m.describe().GroupState, m.offsets(1).Lag, m.join().acquire(10)))
	expect(t, "share.offsets-members", codeNames(m.alterOffset(0), m.deleteOffsets(), m.deleteGroups(m.group)[0]))
	m.beat(-1)
	expect(t, "share.offsets-range", codeName(m.alterOffset(99)))
	expect(t, "share.offsets-delete",
		codeNames(m.deleteOffsets(), m.deleteOffsets(), m.deleteGroups(m.group)[0], m.describe().ErrorCode))
}

func TestShareStartsAtFirstFetch(t *testing.T) {
	m := newShareMember(t).join()
	m.add(10)
	var p kmsg.ShareFetchResponseTopicPartition
	await(t, "a record", func() bool {
		p = m.send(m.fetchRequest(1))
		m.add(1)
		return len(p.AcquiredRecords) > 0
	})
	expect(t, "share.start", fmt.Sprint("skipped: ", p.AcquiredRecords[0].FirstOffset >= 10))
}

func TestShareAddedPartition(t *testing.T) {
	m := newShareQueue(t, 1)
	m.acquire(1)
	grow := func(partition int32) {
		resp := do[*kmsg.CreatePartitionsResponse](m.client, &kmsg.CreatePartitionsRequest{
			Version: 3, TimeoutMillis: 10000,
			Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: m.topic, Count: partition + 1}},
		})
		if code := resp.Topics[0].ErrorCode; code != 0 {
			t.Fatalf("CreatePartitions: %s", codeName(code))
		}
		await(t, "the new partition", func() bool {
			return m.produce(m.topic, partition, valueBatch("a", "b", "c", "d", "e")).ErrorCode == 0
		})
	}
	fetch := func(partition int32) string {
		await(t, "the new assignment", func() bool {
			a := m.beat(m.epoch).Assignment
			return a != nil && len(a.TopicPartitions) > 0 && slices.Contains(a.TopicPartitions[0].Partitions, partition)
		})
		reader := m.sibling()
		req := reader.fetchRequest(5)
		req.Topics[0].Partitions[0].Partition = partition
		return formatAcquired(reader.awaitRecords(req))
	}
	grow(1)
	running := fetch(1)
	m.beat(-1)
	grow(2)
	m.epoch = 0
	expect(t, "share.added-partition", running+"; "+fetch(2))
}

func TestShareAcquireModes(t *testing.T) {
	m := newShareQueue(t, 10)
	req := m.fetchRequest(3)
	req.Version = 1 // has only mode 0
	p := m.awaitRecords(req)
	expect(t, "share.no-leader-hint", fmt.Sprint(p.CurrentLeader.LeaderID))
	code := m.ackWith(kmsg.ShareAcknowledgeRequest{Version: 1, ShareSessionEpoch: m.sessionEpoch},
		acks(0, 9, ackAccept))
	expect(t, "share.whole-batches", formatAcquired(p)+"; "+codeName(code))
	m.add(10)
	p = m.awaitRecords(m.fetchRequest(3))
	batches, err := raw.ParseBatches(p.Records)
	if err != nil {
		t.Fatal(err)
	}
	records, err := batches[0].Records()
	if err != nil {
		t.Fatal(err)
	}
	expect(t, "share.record-limit", fmt.Sprintf("%s, %d records sent", formatAcquired(p), len(records)))
}

// ackingFetch returns a request that accepts one offset and fetches up to n records.
func (m *shareMember) ackingFetch(offset int64, n int32) *kmsg.ShareFetchRequest {
	req := m.fetchRequest(n)
	p := &req.Topics[0].Partitions[0]
	p.AcknowledgementBatches = append(p.AcknowledgementBatches,
		kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch(acks(offset, offset, ackAccept)))
	return req
}

func TestShareSessions(t *testing.T) {
	m := newShareQueue(t, 4)
	fetchAt := func(m *shareMember, epoch int32) int16 {
		req := m.fetchRequest(1)
		req.ShareSessionEpoch = epoch
		return m.send(req).ErrorCode
	}
	other, long := m.sibling(), m.sibling()
	long.id = strings.Repeat("m", 37)
	expect(t, "share.session-errors", codeNames(fetchAt(other, 1), fetchAt(m, m.sessionEpoch+5),
		other.ack(acks(0, 0, ackAccept)), other.send(other.ackingFetch(0, 1)).ErrorCode, fetchAt(long, 0)))
	expect(t, "share.not-a-member", other.acquire(4))
	expect(t, "share.session-replace", codeNames(fetchAt(other, 0), other.ack(acks(0, 0, ackAccept))))
	other.sessionEpoch = -1
	expect(t, "share.session-close", codeName(other.ack(acks(1, 1, ackAccept)))+"; "+m.acquire(4))
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	expect(t, "share.disconnect", other.acquire(4))
}

func TestShareAcknowledgements(t *testing.T) {
	m := newShareQueue(t, 10)
	other := m.sibling()
	m.acquire(5)
	other.acquire(5)
	accept := func(first, last int64) int16 { return m.ack(acks(first, last, ackAccept)) }
	expect(t, "share.ack-atomic", codeNames(accept(5, 5), accept(4, 5), accept(4, 4), accept(4, 4)))
	expect(t, "share.ack-invalid", codeNames(accept(50, 50), accept(2, 1),
		m.ack(acks(0, 1, ackAccept), acks(0, 2, ackAccept)), m.ack(acks(0, 2, ackAccept, ackAccept)),
		m.ack(acks(0, 0)), m.ack(acks(0, 0, 9)), m.ack(acks(0, 0, ackRenew))))
	expect(t, "share.ack-below-start", codeNames(accept(0, 3), accept(0, 3)))
	m.add(1)
	req := m.ackingFetch(5, 1)
	req.MaxWaitMillis = 5000
	p := m.send(req)
	expect(t, "share.ack-in-fetch", codeNames(p.AcknowledgeErrorCode, p.ErrorCode)+"; "+formatAcquired(p))
}

func TestShareRedeliveriesShrink(t *testing.T) {
	m := newShareQueue(t, 16)
	var sizes []int64
	for range 5 {
		req := m.fetchRequest(100)
		req.ShareAcquireMode = 0
		got := m.awaitRecords(req).AcquiredRecords
		first, last := got[0].FirstOffset, got[len(got)-1].LastOffset
		m.ack(acks(first, last, ackRelease))
		sizes = append(sizes, last-first+1)
	}
	expect(t, "share.poison", fmt.Sprint(sizes))
}

func TestShareLockRenewal(t *testing.T) {
	const lock = time.Second // Kafka's minimum
	m := newShareMember(t)
	do[*kmsg.IncrementalAlterConfigsResponse](m.client, &kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: m.group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "share.record.lock.duration.ms", Value: new(fmt.Sprint(lock.Milliseconds()))},
			},
		}},
	})
	m.open().add(2)
	m.acquire(2)
	for end := time.Now().Add(3 * lock); time.Now().Before(end); time.Sleep(lock / 20) {
		req := kmsg.ShareAcknowledgeRequest{Version: 2, ShareSessionEpoch: m.sessionEpoch, IsRenewAck: true}
		if code := m.ackWith(req, acks(0, 0, ackRenew)); code != 0 {
			t.Fatalf("renew: %s", codeName(code))
		}
	}
	expect(t, "share.renew", codeNames(m.ack(acks(0, 0, ackAccept)), m.ack(acks(1, 1, ackAccept)))+"; "+m.acquire(2))
}
