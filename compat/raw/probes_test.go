package raw_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

// apiProbe is a smoke test for one API. send issues a valid request of the given version and describes any problem
// with the response, or returns "". Conn.Receive separately checks the response's encoding.
type apiProbe struct {
	key  kmsg.Key
	send func(t *testing.T, version int16) string
}

// apiProbes has one probe for each supported API.
var apiProbes = []apiProbe{
	{kmsg.Produce, probeProduce},
	{kmsg.Fetch, probeFetch},
	{kmsg.ListOffsets, probeListOffsets},
	{kmsg.Metadata, probeMetadata},
	{kmsg.OffsetCommit, probeOffsetCommit},
	{kmsg.OffsetFetch, probeOffsetFetch},
	{kmsg.FindCoordinator, probeFindCoordinator},
	{kmsg.JoinGroup, probeJoinGroup},
	{kmsg.ConsumerGroupHeartbeat, probeConsumerGroupHeartbeat},
	{kmsg.ConsumerGroupDescribe, probeConsumerGroupDescribe},
	{kmsg.StreamsGroupHeartbeat, probeStreamsGroupHeartbeat},
	{kmsg.StreamsGroupDescribe, probeStreamsGroupDescribe},
	{kmsg.Heartbeat, probeHeartbeat},
	{kmsg.LeaveGroup, probeLeaveGroup},
	{kmsg.SyncGroup, probeSyncGroup},
	{kmsg.DescribeGroups, probeDescribeGroups},
	{kmsg.ListGroups, probeListGroups},
	{kmsg.SASLHandshake, probeHandshake},
	{kmsg.ApiVersions, probeApiVersions},
	{kmsg.CreateTopics, probeCreateTopics},
	{kmsg.DeleteTopics, probeDeleteTopics},
	{kmsg.DeleteRecords, probeDeleteRecords},
	{kmsg.InitProducerID, probeInitProducerID},
	{kmsg.OffsetForLeaderEpoch, probeEpochs},
	{kmsg.DescribeConfigs, probeDescribeConfigs},
	{kmsg.AlterConfigs, probeAlterConfigs},
	{kmsg.DescribeLogDirs, probeLogDirs},
	{kmsg.SASLAuthenticate, probeAuthenticate},
	{kmsg.CreatePartitions, probeCreatePartitions},
	{kmsg.DeleteGroups, probeDeleteGroups},
	{kmsg.IncrementalAlterConfigs, probeIncrementalAlterConfigs},
	{kmsg.OffsetDelete, probeOffsetDelete},
	{kmsg.DescribeCluster, probeDescribeCluster},
	{kmsg.DescribeProducers, probeDescribeProducers},
	{kmsg.DescribeTopicPartitions, probeDescribeTopicPartitions},
	{kmsg.DescribeACLs, probeDescribeACLs},
	{kmsg.CreateACLs, probeCreateACLs},
	{kmsg.DeleteACLs, probeDeleteACLs},
	{kmsg.AlterReplicaLogDirs, probeAlterReplicaLogDirs},
	{kmsg.CreateDelegationToken, probeCreateDelegationToken},
	{kmsg.RenewDelegationToken, probeRenewDelegationToken},
	{kmsg.ExpireDelegationToken, probeExpireDelegationToken},
	{kmsg.DescribeDelegationToken, probeDescribeDelegationToken},
	{kmsg.ElectLeaders, probeElectLeaders},
	{kmsg.AlterPartitionAssignments, probeReassign},
	{kmsg.ListPartitionReassignments, probeListReassignments},
	{kmsg.DescribeClientQuotas, probeDescribeQuotas},
	{kmsg.AlterClientQuotas, probeAlterQuotas},
	{kmsg.DescribeUserSCRAMCredentials, probeDescribeSCRAM},
	{kmsg.AlterUserSCRAMCredentials, probeAlterSCRAM},
	{kmsg.DescribeQuorum, probeDescribeQuorum},
	{kmsg.UpdateFeatures, probeUpdateFeatures},
	{kmsg.ListConfigResources, probeListConfigResources},
}

var _ = func() struct{} {
	for _, w := range apiProbes {
		r := kafkaRanges[w.key]
		if w.key == kmsg.Produce {
			r.min = 3 // v0 to v2 are advertised for old librdkafka but not supported
		}
		register(Case{
			ID:   "all-versions." + w.key.Name(),
			What: fmt.Sprintf("valid %s request in each supported version up to v%d", w.key.Name(), r.max),
			Want: "correct response in every version",
		})
	}
	return register(Case{
		ID: "api-versions.old-versions", What: "minimum versions of the APIs for which kafka-go and other clients hard-code old versions",
		Want:      "CreateTopics 0, DeleteTopics 0, DescribeConfigs 0",
		WantKafka: "CreateTopics 2, DeleteTopics 1, DescribeConfigs 1",
		Why:       "Felix keeps these versions so that old clients work; Kafka 4.0 removed them",
	})
}()

func TestEverySupportedVersion(t *testing.T) {
	served := advertisedRanges(dial(t).apiVersions(4))
	expect(t, "api-versions.old-versions", fmt.Sprintf("CreateTopics %d, DeleteTopics %d, DescribeConfigs %d",
		served[kmsg.CreateTopics].min, served[kmsg.DeleteTopics].min, served[kmsg.DescribeConfigs].min))
	for _, w := range apiProbes {
		t.Run(w.key.Name(), func(t *testing.T) {
			r, ok := served[w.key]
			if !ok {
				expect(t, "all-versions."+w.key.Name(), "not served")
				return
			}
			if w.key == kmsg.Produce {
				r.min = 3
			}
			var wrong []string
			for version := r.min; version <= r.max; version++ {
				if s := w.send(t, version); s != "" {
					wrong = append(wrong, fmt.Sprintf("v%d: %s", version, s))
				}
			}
			if len(wrong) == 0 {
				wrong = []string{"correct response in every version"}
			}
			expect(t, "all-versions."+w.key.Name(), strings.Join(wrong, "; "))
		})
	}
}

// problemUnless returns "" if ok is true and the formatted message otherwise.
func problemUnless(ok bool, format string, args ...any) string {
	if ok {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

func probeProduce(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := produceRequest(version, -1, topic, partitionData{0, valueBatch("a", "b")})
	if version >= 13 {
		req.Topics[0].Topic, req.Topics[0].TopicID = "", c.topicID(topic)
	}
	resp := do[*kmsg.ProduceResponse](c, req)
	got := resp.Topics[0]
	p := got.Partitions[0]
	start := int64(0)
	if version < 5 {
		start = p.LogStartOffset // the field is absent before v5
	}
	return problemUnless(p.ErrorCode == 0 && p.BaseOffset == 0 && p.LogAppendTime == -1 && p.LogStartOffset == start &&
		got.Topic == req.Topics[0].Topic && got.TopicID == req.Topics[0].TopicID && resp.ThrottleMillis == 0 &&
		len(p.ErrorRecords) == 0 && p.ErrorMessage == nil, "%+v", resp)
}

func probeFetch(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a"))
	req := fetchRequest(topic, 0, 0)
	req.Version = version
	if version >= 13 {
		req.Topics[0].Topic, req.Topics[0].TopicID = "", c.topicID(topic)
	}
	resp := do[*kmsg.FetchResponse](c, req)
	got := resp.Topics[0]
	p := got.Partitions[0]
	return problemUnless(resp.ErrorCode == 0 && resp.SessionID == 0 && p.ErrorCode == 0 && len(p.RecordBatches) > 61 &&
		p.HighWatermark == 1 && p.LastStableOffset == 1 && (version < 5 || p.LogStartOffset == 0) &&
		(version < 11 || p.PreferredReadReplica == -1) && got.Topic == req.Topics[0].Topic &&
		got.TopicID == req.Topics[0].TopicID, "%+v", resp)
}

func probeListOffsets(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a"))
	end, start := c.listOffsets(version, topic, 0, -1), c.listOffsets(version, topic, 0, -2)
	if version == 0 {
		return problemUnless(end.ErrorCode == 0 && len(end.OldStyleOffsets) > 0 && end.OldStyleOffsets[0] == 1, "%+v",
			end)
	}
	return problemUnless(end.ErrorCode == 0 && end.Offset == 1 && end.Timestamp == -1 && start.Offset == 0 &&
		start.ErrorCode == 0 &&
		(version < 4 || end.LeaderEpoch >= 0), "%+v %+v", end, start)
}

func probeMetadata(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(2)
	resp := c.metadata(version, topic)
	m := resp.Topics[0]
	return problemUnless(resp.ErrorCode == 0 && len(resp.Brokers) == 1 && (version < 1 || resp.ControllerID >= 0) &&
		(version < 2 || resp.ClusterID != nil) && m.ErrorCode == 0 && *m.Topic == topic && len(m.Partitions) == 2 &&
		(version < 10 || m.TopicID != [16]byte{}) && !m.IsInternal && len(m.Partitions[0].Replicas) == 1 &&
		len(m.Partitions[0].ISR) == 1 && (version < 7 || m.Partitions[0].LeaderEpoch >= 0), "%+v", resp)
}

func probeHandshake(t *testing.T, version int16) string {
	resp := dialAddr(t, saslAddr(t)).handshake(version, "PLAIN")
	// A server may reject v0 with UNSUPPORTED_SASL_MECHANISM.
	ok := resp.ErrorCode == 0 || version == 0 && resp.ErrorCode == 33
	want := "[PLAIN SCRAM-SHA-256 SCRAM-SHA-512 OAUTHBEARER]"
	if server.Kind() == harness.Kafka {
		want = "[PLAIN]"
	}
	return problemUnless(ok && fmt.Sprint(resp.SupportedMechanisms) == want, "%+v", resp)
}

func probeAuthenticate(t *testing.T, version int16) string {
	c := dialAddr(t, saslAddr(t))
	c.handshake(1, "PLAIN")
	req := authenticateRequest("\x00acme\x00acme-secret")
	req.Version = version
	resp := do[*kmsg.SASLAuthenticateResponse](c, req)
	return problemUnless(resp.ErrorCode == 0 && resp.SessionLifetimeMillis == 0, "%+v", resp)
}

func probeApiVersions(t *testing.T, version int16) string {
	resp := dial(t).apiVersions(version)
	return problemUnless(resp.ErrorCode == 0 && len(resp.ApiKeys) >= len(kafkaRanges), "%+v", resp)
}

func probeCreateTopics(t *testing.T, version int16) string {
	c := dial(t)
	topic := uniqueName(t)
	created := c.tryCreateTopic(topic, 2, 1, func(req *kmsg.CreateTopicsRequest) { req.Version = version })
	await(t, "the created topic", func() bool { return c.topicExists(topic) })
	return problemUnless(created.ErrorCode == 0 && created.Topic == topic && created.ErrorMessage == nil &&
		(version < 5 || created.NumPartitions == 2 && created.ReplicationFactor == 1 && len(created.Configs) > 0) &&
		(version < 7 || created.TopicID == c.topicID(topic)), "%+v", created)
}

func probeDeleteTopics(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version, req.TimeoutMillis, req.TopicNames = version, 10000, []string{topic}
	rt := kmsg.NewDeleteTopicsRequestTopic()
	rt.Topic = &topic
	req.Topics = append(req.Topics, rt)
	a := do[*kmsg.DeleteTopicsResponse](c, req).Topics[0]
	await(t, "the topic to be gone", func() bool { return !c.topicExists(topic) })
	return problemUnless(a.ErrorCode == 0 && stringOrNull(a.Topic) == topic, "%+v", a)
}

func probeDeleteRecords(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a"))
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Version, req.TimeoutMillis = version, 10000
	rt := kmsg.NewDeleteRecordsRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewDeleteRecordsRequestTopicPartition()
	rp.Offset = 1
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	p := do[*kmsg.DeleteRecordsResponse](c, req).Topics[0].Partitions[0]
	return problemUnless(p.ErrorCode == 0 && p.LowWatermark == 1, "%+v", p)
}

func probeInitProducerID(t *testing.T, version int16) string {
	c := dial(t)
	c.producerID() // wait until the server can allocate IDs
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.TransactionTimeoutMillis = version, 60000
	resp := do[*kmsg.InitProducerIDResponse](c, req)
	return problemUnless(resp.ErrorCode == 0 && resp.ProducerID >= 0 && resp.ProducerEpoch == 0, "%+v", resp)
}

// probeEpochs checks one version of OffsetForLeaderEpoch. It describes any problem, or returns "".
func probeEpochs(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a"))
	epoch := c.metadata(9, topic).Topics[0].Partitions[0].LeaderEpoch
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.Version, req.ReplicaID = version, -1
	rt := kmsg.NewOffsetForLeaderEpochRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	rp.CurrentLeaderEpoch, rp.LeaderEpoch = epoch, epoch
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	p := do[*kmsg.OffsetForLeaderEpochResponse](c, req).Topics[0].Partitions[0]
	return problemUnless(p.ErrorCode == 0 && p.LeaderEpoch == epoch && p.EndOffset == 1, "%+v", p)
}

func probeDescribeConfigs(t *testing.T, version int16) string {
	c := dial(t)
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version, req.IncludeSynonyms, req.IncludeDocumentation = version, true, true
	rr := kmsg.NewDescribeConfigsRequestResource()
	rr.ResourceType, rr.ResourceName = kmsg.ConfigResourceTypeTopic, c.newTopic(1, "retention.ms=60000")
	req.Resources = append(req.Resources, rr)
	r := do[*kmsg.DescribeConfigsResponse](c, req).Resources[0]
	var found kmsg.DescribeConfigsResponseResourceConfig
	for _, config := range r.Configs {
		if config.Name == "retention.ms" {
			found = config
		}
	}
	return problemUnless(r.ErrorCode == 0 && len(r.Configs) > 20 && found.Value != nil && *found.Value == "60000" &&
		(version < 1 || found.Source == kmsg.ConfigSourceDynamicTopicConfig && len(found.ConfigSynonyms) > 0) &&
		(version < 3 || found.ConfigType == kmsg.ConfigTypeLong && found.Documentation != nil), "%s, %+v",
		codeName(r.ErrorCode), found)
}

func probeAlterConfigs(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := kmsg.NewPtrAlterConfigsRequest()
	req.Version = version
	rr := kmsg.NewAlterConfigsRequestResource()
	rr.ResourceType, rr.ResourceName = kmsg.ConfigResourceTypeTopic, topic
	rc := kmsg.NewAlterConfigsRequestResourceConfig()
	rc.Name, rc.Value = "retention.ms", kmsg.StringPtr("60000")
	rr.Configs = append(rr.Configs, rc)
	req.Resources = append(req.Resources, rr)
	r := do[*kmsg.AlterConfigsResponse](c, req).Resources[0]
	return problemUnless(r.ErrorCode == 0 && r.ResourceName == topic &&
		c.configWithSource(topic, "retention.ms") == "60000 from the topic", "%+v", r)
}

func probeIncrementalAlterConfigs(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Version = version
	rr := kmsg.NewIncrementalAlterConfigsRequestResource()
	rr.ResourceType, rr.ResourceName = kmsg.ConfigResourceTypeTopic, topic
	rc := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	rc.Name, rc.Value = "retention.ms", kmsg.StringPtr("60000")
	rr.Configs = append(rr.Configs, rc)
	req.Resources = append(req.Resources, rr)
	r := do[*kmsg.IncrementalAlterConfigsResponse](c, req).Resources[0]
	return problemUnless(r.ErrorCode == 0 && r.ResourceName == topic &&
		c.configWithSource(topic, "retention.ms") == "60000 from the topic", "%+v", r)
}

func probeLogDirs(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a"))
	req := kmsg.NewPtrDescribeLogDirsRequest() // null topics selects all
	req.Version = version
	resp := do[*kmsg.DescribeLogDirsResponse](c, req)
	found := false
	for _, d := range resp.Dirs {
		for _, m := range d.Topics {
			found = found || m.Topic == topic && len(m.Partitions) == 1 && m.Partitions[0].Size > 0
		}
		if version >= 4 && d.TotalBytes <= 0 {
			return "no total bytes"
		}
	}
	return problemUnless(resp.ErrorCode == 0 && found, "%s, %d directories, topic found: %v", codeName(resp.ErrorCode),
		len(resp.Dirs), found)
}

func probeCreatePartitions(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Version, req.TimeoutMillis = version, 10000
	rt := kmsg.NewCreatePartitionsRequestTopic()
	rt.Topic, rt.Count = topic, 2
	req.Topics = append(req.Topics, rt)
	a := do[*kmsg.CreatePartitionsResponse](c, req).Topics[0]
	return problemUnless(a.ErrorCode == 0 && a.Topic == topic, "%+v", a)
}

func probeDescribeCluster(t *testing.T, version int16) string {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.Version, req.EndpointType = version, 1
	resp := do[*kmsg.DescribeClusterResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == 0 && resp.ClusterID != "" && len(resp.Brokers) == 1 &&
		resp.ControllerID == resp.Brokers[0].NodeID && (version < 1 || resp.EndpointType == 1), "%+v", resp)
}

func probeDescribeProducers(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Version = version
	rt := kmsg.NewDescribeProducersRequestTopic()
	rt.Topic, rt.Partitions = topic, []int32{0, 9}
	req.Topics = append(req.Topics, rt)
	codes := map[int32]int16{}
	for _, p := range do[*kmsg.DescribeProducersResponse](c, req).Topics[0].Partitions {
		codes[p.Partition] = p.ErrorCode
	}
	return problemUnless(len(codes) == 2 && codes[0] == 0 && codes[9] == 3, "%v", codes)
}

func probeDescribeTopicPartitions(t *testing.T, version int16) string {
	c := dial(t)
	topic, missing := c.newTopic(2), uniqueName(t)
	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	req.Version, req.ResponsePartitionLimit = version, 100
	for _, n := range []string{topic, missing} {
		rt := kmsg.NewDescribeTopicPartitionsRequestTopic()
		rt.Topic = n
		req.Topics = append(req.Topics, rt)
	}
	codes := map[string]int16{}
	resp := do[*kmsg.DescribeTopicPartitionsResponse](c, req)
	for _, m := range resp.Topics {
		codes[stringOrNull(m.Topic)] = m.ErrorCode
	}
	return problemUnless(codes[topic] == 0 && codes[missing] == 3 && len(codes) == 2 && resp.NextCursor == nil, "%+v",
		resp)
}
