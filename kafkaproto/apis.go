package kafkaproto

// api describes a supported Kafka API.
type api struct {
	key  int16
	name string // Kafka's name for the API, used as a metric label
	// min and max are the supported versions. As in Kafka, any other version closes the connection.
	min, max int16
	// flexible is the first version with compact encodings and tagged fields, or noVersion.
	flexible int16
	// preAuth allows the API before authentication.
	preAuth bool
	// raw means that the handler decodes call.body itself. Otherwise it receives the decoded call.req.
	raw bool
	// handle is nil if the API is disabled.
	handle handler
}

// noVersion is greater than every API version. It marks a feature that no version has.
const noVersion int16 = 1<<15 - 1

// advertisedMin returns the lowest version listed in ApiVersions. Produce is advertised from version 0, because old
// librdkafka disables compression otherwise (KAFKA-18659).
func (a *api) advertisedMin() int16 {
	if a.key == keyProduce {
		return 0
	}
	return a.min
}

func (a *api) isFlexible(version int16) bool { return version >= a.flexible }

func (a *api) supports(version int16) bool { return version >= a.min && version <= a.max }

// dataAPIs returns the APIs needed to connect, produce and consume.
func dataAPIs() []api {
	return []api{
		{key: 0, name: "Produce", min: 3, max: 13, flexible: 9, raw: true, handle: handleProduce},
		{key: 1, name: "Fetch", min: 4, max: 18, flexible: 12, raw: true, handle: handleFetch},
		{key: 3, name: "Metadata", min: 0, max: 13, flexible: 9, handle: handleMetadata},
		{
			key: 17, name: "SaslHandshake", min: 0, max: 1, flexible: noVersion, preAuth: true,
			handle: handleSASLHandshake,
		},
		{key: 18, name: "ApiVersions", min: 0, max: 5, flexible: 3, preAuth: true, handle: handleAPIVersions},
		{key: 36, name: "SaslAuthenticate", min: 0, max: 2, flexible: 2, preAuth: true, handle: handleSASLAuthenticate},
	}
}

// servedAPIs returns all supported APIs, optionally including the consumer group and transaction APIs.
func servedAPIs(withGroups bool) [][]api {
	if withGroups {
		return [][]api{dataAPIs(), adminAPIs(), operatorAPIs(), groupAPIs(), transactionAPIs()}
	}
	return [][]api{dataAPIs(), adminAPIs(), operatorAPIs()}
}

// apiTable indexes the supported APIs by key.
type apiTable struct {
	byKey  []*api // nil for unsupported keys
	sorted []*api // in key order
}

// newAPITable indexes the given APIs. APIs without a handler are neither served nor advertised.
func newAPITable(groups ...[]api) *apiTable {
	t := &apiTable{}
	for _, apis := range groups {
		for i := range apis {
			a := &apis[i]
			if a.handle == nil {
				continue
			}
			for int(a.key) >= len(t.byKey) {
				t.byKey = append(t.byKey, nil)
			}
			t.byKey[a.key] = a
		}
	}
	for _, a := range t.byKey {
		if a != nil {
			t.sorted = append(t.sorted, a)
		}
	}
	return t
}

// find returns the API with the given key, or nil.
func (t *apiTable) find(key int16) *api {
	if key < 0 || int(key) >= len(t.byKey) {
		return nil
	}
	return t.byKey[key]
}

// API keys that are used outside the API table.
const (
	keyProduce          int16 = 0
	keyFetch            int16 = 1
	keyMetadata         int16 = 3
	keyOffsetCommit     int16 = 8
	keySASLHandshake    int16 = 17
	keyAPIVersions      int16 = 18
	keySASLAuthenticate int16 = 36
	keyOffsetDelete     int16 = 47
)

// adminAPIs returns the APIs for offsets, producer IDs, topics and configs.
func adminAPIs() []api {
	return []api{
		{key: 2, name: "ListOffsets", min: 1, max: 11, flexible: 6, handle: handleListOffsets},
		{key: 10, name: "FindCoordinator", min: 0, max: 6, flexible: 3, handle: handleFindCoordinator},
		{key: 19, name: "CreateTopics", min: 0, max: 7, flexible: 5, handle: handleCreateTopics},
		{key: 20, name: "DeleteTopics", min: 0, max: 6, flexible: 4, handle: handleDeleteTopics},
		{key: 21, name: "DeleteRecords", min: 0, max: 2, flexible: 2, handle: handleDeleteRecords},
		{key: 22, name: "InitProducerId", min: 0, max: 5, flexible: 2, handle: handleInitProducerID},
		{key: 23, name: "OffsetForLeaderEpoch", min: 2, max: 4, flexible: 4, handle: handleOffsetForLeaderEpoch},
		{key: 32, name: "DescribeConfigs", min: 0, max: 4, flexible: 4, handle: handleDescribeConfigs},
		{key: 33, name: "AlterConfigs", min: 0, max: 2, flexible: 2, handle: handleAlterConfigs},
		{key: 35, name: "DescribeLogDirs", min: 0, max: 5, flexible: 2, handle: handleDescribeLogDirs},
		{key: 37, name: "CreatePartitions", min: 0, max: 3, flexible: 2, handle: handleCreatePartitions},
		{key: 44, name: "IncrementalAlterConfigs", min: 0, max: 1, flexible: 1, handle: handleIncrementalAlterConfigs},
		{key: 60, name: "DescribeCluster", min: 0, max: 2, flexible: 0, handle: handleDescribeCluster},
		{key: 61, name: "DescribeProducers", min: 0, max: 0, flexible: 0, handle: handleDescribeProducers},
		{key: 75, name: "DescribeTopicPartitions", min: 0, max: 0, flexible: 0, handle: handleDescribeTopicPartitions},
	}
}

// groupAPIs returns the consumer group APIs. Static membership requires SyncGroup, Heartbeat and LeaveGroup v3,
// JoinGroup v5 and OffsetCommit v7.
func groupAPIs() []api {
	return []api{
		{key: 8, name: "OffsetCommit", min: 1, max: 10, flexible: 8, handle: handleOffsetCommit},
		{key: 9, name: "OffsetFetch", min: 1, max: 10, flexible: 6, handle: handleOffsetFetch},
		{key: 11, name: "JoinGroup", min: 0, max: 9, flexible: 6, handle: handleJoinGroup},
		{key: 12, name: "Heartbeat", min: 0, max: 4, flexible: 4, handle: handleHeartbeat},
		{key: 13, name: "LeaveGroup", min: 0, max: 5, flexible: 4, handle: handleLeaveGroup},
		{key: 14, name: "SyncGroup", min: 0, max: 5, flexible: 4, handle: handleSyncGroup},
		{key: 15, name: "DescribeGroups", min: 0, max: 6, flexible: 5, handle: handleDescribeGroups},
		{key: 16, name: "ListGroups", min: 0, max: 5, flexible: 3, handle: handleListGroups},
		{key: 42, name: "DeleteGroups", min: 0, max: 3, flexible: 2, handle: handleDeleteGroups},
		{key: 47, name: "OffsetDelete", min: 0, max: 0, flexible: noVersion, handle: handleOffsetDelete},
		{key: 68, name: "ConsumerGroupHeartbeat", min: 0, max: 1, flexible: 0, handle: handleConsumerGroupHeartbeat},
		{key: 69, name: "ConsumerGroupDescribe", min: 0, max: 1, flexible: 0, handle: handleConsumerGroupDescribe},
		{key: 76, name: "ShareGroupHeartbeat", min: 1, max: 1, flexible: 0, handle: handleShareGroupHeartbeat},
		{key: 77, name: "ShareGroupDescribe", min: 1, max: 1, flexible: 0, handle: handleShareGroupDescribe},
		{key: 78, name: "ShareFetch", min: 1, max: 2, flexible: 0, handle: handleShareFetch},
		{key: 79, name: "ShareAcknowledge", min: 1, max: 2, flexible: 0, handle: handleShareAcknowledge},
		{key: 88, name: "StreamsGroupHeartbeat", min: 0, max: 1, flexible: 0, handle: handleStreamsGroupHeartbeat},
		{key: 89, name: "StreamsGroupDescribe", min: 0, max: 1, flexible: 0, handle: handleStreamsGroupDescribe},
		{
			key: 90, name: "DescribeShareGroupOffsets", min: 0, max: 1, flexible: 0,
			handle: handleDescribeShareGroupOffsets,
		},
		{key: 91, name: "AlterShareGroupOffsets", min: 0, max: 0, flexible: 0, handle: handleAlterShareGroupOffsets},
		{key: 92, name: "DeleteShareGroupOffsets", min: 0, max: 0, flexible: 0, handle: handleDeleteShareGroupOffsets},
	}
}

// transactionAPIs returns the transaction APIs. Later versions of AddPartitionsToTxn are only for Kafka's brokers.
func transactionAPIs() []api {
	return []api{
		{key: 24, name: "AddPartitionsToTxn", min: 0, max: 3, flexible: 3, handle: handleAddPartitionsToTxn},
		{key: 25, name: "AddOffsetsToTxn", min: 0, max: 4, flexible: 3, handle: handleAddOffsetsToTxn},
		{key: 26, name: "EndTxn", min: 0, max: 5, flexible: 3, handle: handleEndTxn},
		{key: 27, name: "WriteTxnMarkers", min: 1, max: 2, flexible: 1, handle: handleWriteTxnMarkers},
		{key: 28, name: "TxnOffsetCommit", min: 0, max: 6, flexible: 3, handle: handleTxnOffsetCommit},
		{key: 65, name: "DescribeTransactions", min: 0, max: 0, flexible: 0, handle: handleDescribeTransactions},
		{key: 66, name: "ListTransactions", min: 0, max: 2, flexible: 0, handle: handleListTransactions},
	}
}

// operatorAPIs returns the APIs used by operator tools: elections, reassignments, quotas, and stubs that respond as
// Kafka does when a feature is disabled.
//
// GetTelemetrySubscriptions (71) and PushTelemetry (72) are omitted because Felix does not collect client telemetry.
// UnregisterBroker (64), AddRaftVoter (80) and RemoveRaftVoter (81) are omitted because nodes are not managed over
// the Kafka protocol.
func operatorAPIs() []api {
	return []api{
		{key: 29, name: "DescribeAcls", min: 0, max: 3, flexible: 2, handle: handleDescribeACLs},
		{key: 30, name: "CreateAcls", min: 0, max: 3, flexible: 2, handle: handleCreateACLs},
		{key: 31, name: "DeleteAcls", min: 0, max: 3, flexible: 2, handle: handleDeleteACLs},
		{key: 34, name: "AlterReplicaLogDirs", min: 1, max: 2, flexible: 2, handle: handleAlterReplicaLogDirs},
		{key: 38, name: "CreateDelegationToken", min: 1, max: 3, flexible: 2, handle: handleCreateDelegationToken},
		{key: 39, name: "RenewDelegationToken", min: 1, max: 2, flexible: 2, handle: handleRenewDelegationToken},
		{key: 40, name: "ExpireDelegationToken", min: 1, max: 2, flexible: 2, handle: handleExpireDelegationToken},
		{key: 41, name: "DescribeDelegationToken", min: 1, max: 3, flexible: 2, handle: handleDescribeDelegationToken},
		{key: 43, name: "ElectLeaders", min: 0, max: 2, flexible: 2, handle: handleElectLeaders},
		{
			key: 45, name: "AlterPartitionReassignments", min: 0, max: 1, flexible: 0,
			handle: handleAlterPartitionReassignments,
		},
		{
			key: 46, name: "ListPartitionReassignments", min: 0, max: 0, flexible: 0,
			handle: handleListPartitionReassignments,
		},
		{key: 48, name: "DescribeClientQuotas", min: 0, max: 1, flexible: 1, handle: handleDescribeClientQuotas},
		{key: 49, name: "AlterClientQuotas", min: 0, max: 1, flexible: 1, handle: handleAlterClientQuotas},
		{key: 50, name: "DescribeUserScramCredentials", min: 0, max: 0, flexible: 0, handle: handleDescribeSCRAM},
		{key: 51, name: "AlterUserScramCredentials", min: 0, max: 0, flexible: 0, handle: handleAlterSCRAM},
		{key: 55, name: "DescribeQuorum", min: 0, max: 2, flexible: 0, handle: handleDescribeQuorum},
		{key: 57, name: "UpdateFeatures", min: 0, max: 2, flexible: 0, handle: handleUpdateFeatures},
		{key: 74, name: "ListConfigResources", min: 0, max: 1, flexible: 0, handle: handleListConfigResources},
	}
}
