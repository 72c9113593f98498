package kafkaproto

import "github.com/felixlog/felix/internal/errcode"

// wireCode returns the Kafka error code for k in the given API version. It replaces codes that clients of that
// version do not know or handle incorrectly.
func wireCode(k errcode.Kind, key, version int16) int16 {
	switch key {
	case keyFetch:
		return fetchCode(k, version)
	case keyProduce:
		return produceCode(k)
	case keyMetadata:
		return metadataCode(k, version)
	case 2: // ListOffsets
		if k == errcode.OffsetNotAvailable && version < 5 {
			return errcode.NoLeader.Kafka()
		}
	case keyOffsetCommit, 9, 11, 12, 13, 14, 15, 16, 42, keyOffsetDelete, 68, 69, 88, 89: // group APIs
		return groupCode(k, key, version)
	case 22: // InitProducerId
		if k == errcode.NotController || k == errcode.QuorumTimeout {
			return errcode.CoordinatorLoading.Kafka() // the only code that all producers retry here
		}
		if k == errcode.ProducerFenced && version < 4 {
			return errcode.InvalidProducerEpoch.Kafka()
		}
	case 24, 25, 26: // AddPartitionsToTxn, AddOffsetsToTxn, EndTxn
		if k == errcode.ProducerFenced && version < 2 {
			return errcode.InvalidProducerEpoch.Kafka()
		}
	case 27: // WriteTxnMarkers
		return produceCode(k)
	case 28: // TxnOffsetCommit
		return txnCommitCode(k, version)
	case 19: // CreateTopics
		return quotaCode(k, version >= 6)
	case 20: // DeleteTopics
		return quotaCode(k, version >= 5)
	case 37: // CreatePartitions
		return quotaCode(k, version >= 3)
	}
	return k.Kafka()
}

// txnCommitCode replaces the codes that producers know in a TxnOffsetCommit response only from version 6 (KIP-1319).
func txnCommitCode(k errcode.Kind, version int16) int16 {
	switch k {
	case errcode.ProducerFenced:
		return errcode.InvalidProducerEpoch.Kafka()
	case errcode.StaleMemberEpoch, errcode.GroupIDNotFound:
		if version < 6 {
			return errcode.IllegalGeneration.Kafka()
		}
		return k.Kafka()
	default:
		return groupCode(k, keyOffsetCommit, version)
	}
}

// quotaCode returns the Kafka code for k. known is whether the API version defines THROTTLING_QUOTA_EXCEEDED. If it
// does not, that code becomes the retriable REQUEST_TIMED_OUT.
func quotaCode(k errcode.Kind, known bool) int16 {
	if k == errcode.ThrottlingQuotaExceeded && !known {
		return errcode.QuorumTimeout.Kafka()
	}
	return k.Kafka()
}

// fetchCode maps k to a code that the Java consumer accepts in a Fetch response. Any other code makes it throw
// IllegalStateException.
func fetchCode(k errcode.Kind, version int16) int16 {
	switch k {
	case errcode.OK, errcode.OffsetOutOfRange, errcode.CorruptBatch, errcode.UnknownShard, errcode.NotLeader,
		errcode.LeadershipLost, errcode.Draining, errcode.UnauthorizedTopic, errcode.StorageFailed, errcode.FencedEpoch,
		errcode.UnknownEpoch, errcode.OffsetNotAvailable:
		return k.Kafka()
	case errcode.UnknownTopicID, errcode.InconsistentTopicID:
		if version >= 13 {
			return k.Kafka()
		}
		return errcode.UnknownShard.Kafka()
	case errcode.FetchSessionIDNotFound, errcode.InvalidFetchSessionEpoch, errcode.FetchSessionTopicIDError,
		errcode.UnsupportedVersion:
		return k.Kafka() // top level only
	case errcode.FetchTimedOut:
		return k.Kafka() // only for brod, which retries it without a delay; see fetch_hold.go
	case errcode.NoLeader, errcode.NotController, errcode.NotReady, errcode.Moving, errcode.LeaseExpired,
		errcode.NoMajority:
		return errcode.NotLeader.Kafka()
	case errcode.InvalidTopic:
		return errcode.UnknownShard.Kafka()
	case errcode.Overloaded, errcode.QuorumTimeout:
		return errcode.StorageFailed.Kafka() // clients simply retry this code
	default:
		return errcode.Internal.Kafka()
	}
}

// produceCode replaces THROTTLING_QUOTA_EXCEEDED, which producers treat as fatal, with the retriable
// KAFKA_STORAGE_ERROR. Only a coordinator may return PRODUCER_FENCED (KIP-588).
func produceCode(k errcode.Kind) int16 {
	if k == errcode.ProducerFenced {
		return errcode.InvalidProducerEpoch.Kafka()
	}
	if k == errcode.ThrottlingQuotaExceeded {
		return errcode.Overloaded.Kafka()
	}
	return k.Kafka()
}

// metadataCode replaces error codes that older Metadata versions do not define.
func metadataCode(k errcode.Kind, version int16) int16 {
	switch {
	case k == errcode.ListenerNotFound && version < 6:
		return errcode.NoLeader.Kafka()
	case k == errcode.UnknownTopicID && version < 10:
		return errcode.UnknownShard.Kafka()
	default:
		return k.Kafka()
	}
}

// groupCode maps errors from a group's shard to coordinator errors, which make clients retry or rediscover the
// coordinator.
func groupCode(k errcode.Kind, key, version int16) int16 {
	switch k {
	case errcode.NotLeader, errcode.LeadershipLost, errcode.Draining, errcode.StorageFailed, errcode.FencedEpoch,
		errcode.NotReady, errcode.Moving, errcode.LeaseExpired, errcode.NoMajority:
		return errcode.NotCoordinator.Kafka()
	case errcode.NoLeader, errcode.QuorumTimeout, errcode.NotEnoughReplicas, errcode.NotEnoughReplicasAfterAppend,
		errcode.Overloaded:
		return errcode.CoordinatorNotAvailable.Kafka()
	case errcode.BatchTooLarge, errcode.RecordListTooLarge, errcode.GroupMaxSizeReached:
		switch {
		case key == keyOffsetCommit:
			return errcode.InvalidCommitOffsetSize.Kafka()
		case k != errcode.GroupMaxSizeReached:
			return errcode.Internal.Kafka()
		}
	case errcode.GroupIDNotFound:
		switch {
		case key == keyOffsetCommit && version < 9:
			return errcode.IllegalGeneration.Kafka()
		case key >= 11 && key <= 14: // JoinGroup, Heartbeat, LeaveGroup, SyncGroup
			return errcode.UnknownMember.Kafka()
		}
	default:
	}
	return k.Kafka()
}
