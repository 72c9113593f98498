package raw_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID: "cluster.agreement", Want: "1 distinct response; 3 replicas, 3 in sync",
		What: "Metadata and FindCoordinator from every broker, for a topic with the default replication factor",
	},
	Case{
		ID: "cluster.follower", What: "Produce, Fetch, ListOffsets and OffsetForLeaderEpoch at a broker without a replica",
		Want: codeNames(6, 6, 6, 6),
	},
	Case{
		ID: "cluster.follower-state", Want: "3 describe their producers; end offsets [1 1 1]; 1 serves a consumer",
		What: "DescribeProducers, ListOffsets with replica ID -2, and ListOffsets as a consumer, at each of three replicas",
	},
	Case{
		ID: "cluster.leader-hint", What: "Produce v10 at a follower",
		Want: codeName(6) + "; leader, epoch and address match Metadata: true",
	},
	Case{
		ID: "cluster.quorum", What: "DescribeQuorum", Want: "3 voters; the leader is a broker: true",
	},
	Case{ID: "cluster.quorum-lag", What: "DescribeQuorum on a healthy cluster", Want: "3 voters at the high watermark"},
	Case{
		ID: "cluster.lag", What: "The lag metric of a group whose coordinator has no replica of the topic",
		Want: "reported: true", OnlyFelix: "Kafka has no lag metric",
	},
	Case{ID: "cluster.log-dirs", What: "DescribeLogDirs at every broker after a write", Want: "3 non-empty replicas"},
	Case{
		ID: "cluster.reassign", What: "Move a partition with two records to two other brokers",
		Want: "on the new brokers: true; 0 in progress; end offset 2",
	},
	Case{
		ID: "cluster.elect", What: "Reverse the replicas of a partition and request a preferred election",
		Want: "the first replica leads: true",
	},
	Case{
		ID: "failover.offsets", What: "Write three records, delete one, kill the leader, and list the offsets",
		Want: "start 1, end 3",
	},
	Case{
		ID: "failover.idempotence", What: "Resend the last batch of an idempotent producer to the new leader",
		Want: "offset 0, end 3",
	},
	Case{
		ID: "failover.epochs", Want: "ends at 3; diverges at 3; " + codeNames(74, 75),
		What: "OffsetForLeaderEpoch for the old epoch; Fetch beyond its end; a stale and a future current epoch",
	},
	Case{
		ID: "failover.metadata", What: "Metadata after one broker is killed",
		Want: "2 brokers, 2 in sync, 1 offline; the controller is running: true",
	},
	Case{
		ID: "failover.min-isr", What: "Produce with acks=all and acks=1 when two of min.insync.replicas=3 remain",
		Want: codeNames(19, 0),
	},
	Case{
		ID: "failover.group", What: "Heartbeat in the old generation and OffsetFetch after the coordinator is killed",
		Want: "0; offset 2",
	},
	Case{
		ID: "failover.uncommitted", What: "Produce with acks=all and Fetch after both followers are killed",
		Want: "acknowledged: false; visible: false",
	},
)

func TestClusterRouting(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := c.newTopic("2")
	c.produce(topic, valueBatch("a"))
	c.expectEventually("cluster.agreement", func() string {
		views := map[string]bool{}
		for _, client := range c.clients {
			m := client.metadata(12, topic)
			slices.SortFunc(m.Brokers, func(a, b kmsg.MetadataResponseBroker) int { return cmp.Compare(a.NodeID, b.NodeID) })
			views[fmt.Sprint(*m.ClusterID, m.Brokers, m.Topics[0].TopicID, client.findCoordinator("g").NodeID)] = true
		}
		p := c.partition(topic)
		return fmt.Sprintf("%d distinct response; %d replicas, %d in sync", len(views), len(p.Replicas), len(p.ISR))
	})
	c.expectEventually("cluster.leader-hint", func() string {
		p := c.partition(topic)
		resp := do[*kmsg.ProduceResponse](c.anyExcept(p.Leader), produceRequest(10, -1, topic, partitionData{0, valueBatch("b")}))
		got := resp.Topics[0].Partitions[0]
		return fmt.Sprintf("%s; leader, epoch and address match Metadata: %v", codeName(got.ErrorCode),
			got.CurrentLeader.LeaderID == p.Leader && got.CurrentLeader.LeaderEpoch == p.LeaderEpoch &&
				len(resp.Brokers) == 1 && fmt.Sprint(resp.Brokers[0].Host, ":", resp.Brokers[0].Port) == c.nodes[p.Leader].Addr())
	})
	c.expectEventually("cluster.log-dirs", func() string {
		n := 0
		for _, client := range c.clients {
			for _, dir := range do[*kmsg.DescribeLogDirsResponse](client, &kmsg.DescribeLogDirsRequest{Version: 4}).Dirs[0].Topics {
				if dir.Topic == topic && dir.Partitions[0].Size > 0 {
					n++
				}
			}
		}
		return fmt.Sprint(n, " non-empty replicas")
	})
	c.checkFollowerState()
	describeQuorum := func() kmsg.DescribeQuorumResponseTopicPartition {
		req := &kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{
			{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
		}}
		return do[*kmsg.DescribeQuorumResponse](c.any(), req).Topics[0].Partitions[0]
	}
	c.expectEventually("cluster.quorum", func() string {
		p := describeQuorum()
		return fmt.Sprintf("%d voters; the leader is a broker: %v", len(p.CurrentVoters), c.nodes[p.LeaderID] != nil)
	})
	c.expectEventually("cluster.quorum-lag", func() string {
		p, n := describeQuorum(), 0
		for _, v := range p.CurrentVoters {
			if v.LogEndOffset >= p.HighWatermark {
				n++
			}
		}
		return fmt.Sprint(n, " voters at the high watermark")
	})
	c.checkReassignment()
	if !skipUnlessFelix(t, "cluster.lag") {
		c.checkLag()
	}
}

func (c *testCluster) checkFollowerState() {
	topic := c.newTopic("2", slices.Collect(maps.Keys(c.nodes))...)
	c.produce(topic, valueBatch("v"))
	c.expectEventually("cluster.follower-state", func() string {
		described, served, ends := 0, 0, []int64{}
		for _, client := range c.clients {
			if do[*kmsg.DescribeProducersResponse](client, &kmsg.DescribeProducersRequest{
				Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}},
			}).Topics[0].Partitions[0].ErrorCode == 0 {
				described++
			}
			req := listOffsetsRequest(7, topic, 0, -1)
			if do[*kmsg.ListOffsetsResponse](client, req).Topics[0].Partitions[0].ErrorCode == 0 {
				served++
			}
			req.ReplicaID = -2
			ends = append(ends, do[*kmsg.ListOffsetsResponse](client, req).Topics[0].Partitions[0].Offset)
		}
		return fmt.Sprintf("%d describe their producers; end offsets %v; %d serves a consumer", described, ends, served)
	})
}

func (c *testCluster) checkLag() {
	var series []string
	for id := range c.nodes {
		topic := c.newTopic("1", id)
		c.produce(topic, raw.NewBatch(now(), raw.Values("a", "b", "c")...).Idempotent(c.any().producerID(), 0, 0).Encode())
		c.commit(&member{group: "g", generation: -1}, topic, 1)
		series = append(series, fmt.Sprintf(`tenant="default",topic=%q} 2`, topic))
	}
	c.expectEventually("cluster.lag", func() string {
		page := metricsText(c.t, c.nodes[c.coordinator("g")])
		return fmt.Sprint("reported: ", !slices.ContainsFunc(series, func(s string) bool { return !strings.Contains(page, s) }))
	})
}

func (c *testCluster) checkReassignment() {
	brokers := slices.Sorted(maps.Keys(c.nodes))
	topic := c.newTopic("1", brokers[0])
	c.produce(topic, raw.NewBatch(now(), raw.Values("a", "b")...).Idempotent(c.any().producerID(), 0, 0).Encode())
	other := c.anyExcept(brokers[0])
	expect(c.t, "cluster.follower", codeNames(other.produce(topic, 0, valueBatch("c")).ErrorCode,
		other.fetch(topic, 0, 0).ErrorCode, other.listOffsets(7, topic, 0, -1).ErrorCode,
		other.epochEnd(topic, -1, 0).ErrorCode))

	c.reassign(topic, brokers[1:]...)
	c.expectEventually("cluster.reassign", func() string {
		moving := do[*kmsg.ListPartitionReassignmentsResponse](other, &kmsg.ListPartitionReassignmentsRequest{
			TimeoutMillis: 5000, Topics: []kmsg.ListPartitionReassignmentsRequestTopic{{Topic: topic, Partitions: []int32{0}}},
		})
		return fmt.Sprintf("on the new brokers: %v; %d in progress; end offset %d",
			slices.Equal(c.partition(topic).Replicas, brokers[1:]), len(moving.Topics), c.listOffset(topic, -1))
	})
	c.reassign(topic, brokers[2], brokers[1])
	c.expectEventually("cluster.elect", func() string {
		do[*kmsg.ElectLeadersResponse](other, &kmsg.ElectLeadersRequest{
			Version: 2, TimeoutMillis: 5000, Topics: []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{0}}},
		})
		return fmt.Sprint("the first replica leads: ", c.partition(topic).Leader == brokers[2])
	})
}

func (c *testCluster) reassign(topic string, replicas ...int32) {
	c.t.Helper()
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{
		{Topic: topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: replicas}}},
	}
	c.retry("reassign "+topic, func() int16 {
		return do[*kmsg.AlterPartitionAssignmentsResponse](c.any(), req).Topics[0].Partitions[0].ErrorCode
	})
}

// One broker is both the leader of the topics and the coordinator of the group.
func TestClusterFailover(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	m := c.newStableMember("g")
	victim := c.coordinator(m.group)
	replicas := slices.Sorted(maps.Keys(c.nodes))
	i := slices.Index(replicas, victim)
	replicas[0], replicas[i] = replicas[i], replicas[0]
	topic, strict := c.newTopic("2", replicas...), c.newTopic("3", replicas...)
	batch := raw.NewBatch(now(), raw.Values("a", "b", "c")...).Idempotent(c.any().producerID(), 0, 0).Encode()
	c.produce(topic, batch)
	c.commit(m, topic, 2)
	var epoch int32
	c.retry("delete a record", func() int16 {
		first := c.leader(topic).listOffsets(7, topic, 0, -2)
		code, _ := c.leader(topic).deleteRecords(topic, 0, 1)
		epoch = first.LeaderEpoch
		return cmp.Or(first.ErrorCode, code)
	})
	c.await("the preferred replica leads", func() bool { return c.partition(topic).Leader == victim })
	c.kill(victim)

	expect(t, "failover.offsets", fmt.Sprintf("start %d, end %d", c.listOffset(topic, -2), c.listOffset(topic, -1)))
	expect(t, "failover.idempotence", fmt.Sprintf("offset %d, end %d", c.produce(topic, batch), c.listOffset(topic, -1)))
	c.checkMemberSurvived(m, topic)
	c.checkEpochs(topic, epoch)
	c.checkDegraded(strict)

	end, leader := c.listOffset(topic, -1), c.partition(topic).Leader
	for id := range c.clients {
		if id != leader {
			c.kill(id)
		}
	}
	req := produceRequest(9, -1, topic, partitionData{0, valueBatch("e")})
	req.TimeoutMillis = 200
	code := do[*kmsg.ProduceResponse](c.any(), req).Topics[0].Partitions[0].ErrorCode
	got := c.any().fetch(topic, 0, end)
	expect(t, "failover.uncommitted",
		fmt.Sprintf("acknowledged: %v; visible: %v", code == 0, got.HighWatermark > end || len(got.RecordBatches) > 0))
}

// newStableMember returns the only member of a new group, once the group's state is stored on three brokers.
func (c *testCluster) newStableMember(prefix string) (m *member) {
	c.t.Helper()
	c.coordinator(prefix) // Kafka creates the topic on demand
	c.await("three replicas of __consumer_offsets", func() bool {
		all := c.any().metadata(12, "__consumer_offsets").Topics[0].Partitions
		return len(all) > 0 && !slices.ContainsFunc(all, func(p kmsg.MetadataResponseTopicPartition) bool { return len(p.ISR) < 3 })
	})
	c.await("a stable group", func() bool {
		group := prefix + uniqueName(c.t)
		m = newMemberOn(c.clients[c.coordinator(group)], group)
		m.version, m.session = 3, 2*setupTimeout // version 3 joins in one request
		return m.join().ErrorCode == 0 && m.sync(map[string]string{m.id: "all"}).ErrorCode == 0
	})
	return m
}

func (c *testCluster) checkMemberSurvived(m *member, topic string) {
	var heartbeat int16
	var offsets []committedOffset
	c.retry("reach the new coordinator", func() (code int16) {
		coordinator := c.clients[c.coordinator(m.group)]
		code, offsets = coordinator.offsetFetch(coordinator.offsetFetchRequest(7, m.group, topic, 0))
		heartbeat = m.heartbeatOn(coordinator)
		return cmp.Or(code, heartbeat)
	})
	expect(c.t, "failover.group", fmt.Sprintf("%s; offset %d", codeName(heartbeat), offsets[0].offset))
}

func (c *testCluster) checkEpochs(topic string, old int32) {
	c.produce(topic, valueBatch("d"))
	c.expectEventually("failover.epochs", func() string {
		p := c.partition(topic)
		leader, req := c.clients[p.Leader], fetchRequest(topic, 0, 4)
		req.Topics[0].Partitions[0].LastFetchedEpoch = old
		return fmt.Sprintf("ends at %d; diverges at %d; %s", leader.epochEnd(topic, p.LeaderEpoch, old).EndOffset,
			leader.fetchOne(req).DivergingEpoch.EndOffset,
			codeNames(leader.epochEnd(topic, old, old).ErrorCode, leader.epochEnd(topic, p.LeaderEpoch+1, old).ErrorCode))
	})
}

func (c *testCluster) checkDegraded(topic string) {
	c.expectEventually("failover.metadata", func() string {
		m, p := c.any().metadata(12, topic), c.partition(topic)
		return fmt.Sprintf("%d brokers, %d in sync, %d offline; the controller is running: %v",
			len(m.Brokers), len(p.ISR), len(p.OfflineReplicas), c.clients[m.ControllerID] != nil)
	})
	c.expectEventually("failover.min-isr", func() string {
		leader := c.leader(topic)
		return codeNames(leader.produce(topic, 0, valueBatch("a")).ErrorCode,
			leader.produceWith(9, 1, topic, 0, valueBatch("a")).ErrorCode)
	})
}
