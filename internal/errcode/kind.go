package errcode

// Kind is a category of error that clients can distinguish. The zero value is OK.
type Kind uint8

// The error kinds. Most are named after the corresponding Kafka error. Their numeric values are not stable.
const (
	OK Kind = iota
	Internal
	OffsetOutOfRange
	CorruptBatch
	UnknownShard
	NoLeader
	NotLeader
	LeadershipLost
	QuorumTimeout
	Overloaded
	StorageFailed
	BatchTooLarge
	RecordListTooLarge
	InvalidTopic
	NotEnoughReplicas
	NotEnoughReplicasAfterAppend
	InvalidRequiredAcks
	UnauthorizedTopic
	UnauthorizedGroup
	UnauthorizedCluster
	UnauthorizedTransactionalID
	InvalidTimestamp
	UnsupportedSASLMechanism
	IllegalSASLState
	AuthenticationFailed
	UnsupportedVersion
	TopicExists
	InvalidPartitions
	InvalidReplicationFactor
	InvalidReplicaAssignment
	InvalidConfig
	NotController
	InvalidRequest
	UnsupportedFormat
	PolicyViolation
	OutOfOrderSequence
	DuplicateSequence
	InvalidProducerEpoch
	ProducerFenced
	InvalidTxnState
	InvalidTransactionTimeout
	ConcurrentTransactions
	InvalidProducerIDMapping
	TransactionCoordinatorFenced
	TransactionalIDNotFound
	OperationNotAttempted
	UnstableOffsetCommit
	TransactionAbortable
	InvalidRegularExpression
	UnknownProducerID
	FetchSessionIDNotFound
	InvalidFetchSessionEpoch
	FetchSessionTopicIDError
	ListenerNotFound
	TopicDeletionDisabled
	FencedEpoch
	UnknownEpoch
	UnsupportedCodec
	OffsetNotAvailable
	InvalidRecord
	UnknownTopicID
	InconsistentTopicID
	MismatchedEndpointType
	NotCoordinator
	CoordinatorLoading
	CoordinatorNotAvailable
	OffsetMetadataTooLarge
	IllegalGeneration
	InconsistentGroupProtocol
	InvalidGroupID
	UnknownMember
	InvalidSessionTimeout
	RebalanceInProgress
	InvalidCommitOffsetSize
	NonEmptyGroup
	GroupIDNotFound
	MemberIDRequired
	GroupMaxSizeReached
	FencedInstanceID
	GroupSubscribedToTopic
	ResourceNotFound
	SecurityDisabled
	LogDirNotFound
	ReassignmentInProgress
	DelegationTokensDisabled
	DelegationTokenNotAllowed
	PreferredLeaderNotAvailable
	EligibleLeadersNotAvailable
	ElectionNotNeeded
	NoReassignmentInProgress
	DuplicateResource
	UnacceptableCredential
	InvalidUpdateVersion
	ThrottlingQuotaExceeded
	Draining
	LimitExceeded
	StaleClaim     // the claim on a queue record is unknown or has expired
	Revoked        // the principal was revoked while its stream was open
	Unacknowledged // the server stopped waiting for a write that may still succeed
	OffsetMismatch // a conditional write expected a different next offset
	NotReady       // the leader is taking over or handing over the shard, or has no lease
	Moving         // a request waited too long for a leadership change
	LeaseExpired   // a request waited too long for the leader to renew its lease
	NoMajority     // a request waited too long for a majority of the replicas
	FencedMemberEpoch
	UnreleasedInstanceID
	UnsupportedAssignor
	StaleMemberEpoch

	// Share groups (KIP-932).

	InvalidRecordState
	ShareSessionNotFound
	InvalidShareSessionEpoch
	ShareSessionLimitReached

	RebootstrapRequired // the client has reached another cluster or node than it expected (KIP-1242)
	BatchDeferred       // a batch may have overtaken an earlier one of its producer, and was not written
	FetchTimedOut       // a held fetch could not read its records in time
	MalformedBatch      // a producer's compressed records cannot be decompressed, or have the wrong offsets
	IDReused            // a record has the ID of an earlier one, but another value

	// Streams groups (KIP-1071).

	InvalidTopology
	InvalidTopologyEpoch
	TopologyFenced

	kindCount
)

// Info describes a Kind.
type Info struct {
	Name      string // snake_case name for metric labels and logs
	Kafka     int16  // Kafka error code
	Retriable bool   // whether the Java client retries on this code
}

// table holds the Info of each error kind.
var table = [kindCount]Info{
	OK:                           {"ok", 0, false},
	Internal:                     {"internal", -1, false},
	OffsetOutOfRange:             {"offset_out_of_range", 1, false},
	CorruptBatch:                 {"corrupt_batch", 2, true},
	UnknownShard:                 {"unknown_shard", 3, true},
	NoLeader:                     {"no_leader", 5, true},
	NotLeader:                    {"not_leader", 6, true},
	LeadershipLost:               {"leadership_lost", 6, true},
	QuorumTimeout:                {"quorum_timeout", 7, true},
	Overloaded:                   {"overloaded", 56, true},
	StorageFailed:                {"storage_failed", 56, true},
	BatchTooLarge:                {"batch_too_large", 10, false},
	RecordListTooLarge:           {"record_list_too_large", 18, false},
	InvalidTopic:                 {"invalid_topic", 17, false},
	NotEnoughReplicas:            {"not_enough_replicas", 19, true},
	NotEnoughReplicasAfterAppend: {"not_enough_replicas_after_append", 20, true},
	InvalidRequiredAcks:          {"invalid_required_acks", 21, false},
	UnauthorizedTopic:            {"unauthorized_topic", 29, false},
	UnauthorizedGroup:            {"unauthorized_group", 30, false},
	UnauthorizedCluster:          {"unauthorized_cluster", 31, false},
	UnauthorizedTransactionalID:  {"unauthorized_transactional_id", 53, false},
	InvalidTimestamp:             {"invalid_timestamp", 32, false},
	UnsupportedSASLMechanism:     {"unsupported_sasl_mechanism", 33, false},
	IllegalSASLState:             {"illegal_sasl_state", 34, false},
	AuthenticationFailed:         {"authentication_failed", 58, false},
	UnsupportedVersion:           {"unsupported_version", 35, false},
	TopicExists:                  {"topic_exists", 36, false},
	InvalidPartitions:            {"invalid_partitions", 37, false},
	InvalidReplicationFactor:     {"invalid_replication_factor", 38, false},
	InvalidReplicaAssignment:     {"invalid_replica_assignment", 39, false},
	InvalidConfig:                {"invalid_config", 40, false},
	NotController:                {"not_controller", 41, true},
	InvalidRequest:               {"invalid_request", 42, false},
	UnsupportedFormat:            {"unsupported_format", 43, false},
	PolicyViolation:              {"policy_violation", 44, false},
	OutOfOrderSequence:           {"out_of_order_sequence", 45, false},
	DuplicateSequence:            {"duplicate_sequence", 46, false},
	InvalidProducerEpoch:         {"invalid_producer_epoch", 47, false},
	ProducerFenced:               {"producer_fenced", 90, false},
	InvalidTxnState:              {"invalid_txn_state", 48, false},
	InvalidTransactionTimeout:    {"invalid_transaction_timeout", 50, false},
	ConcurrentTransactions:       {"concurrent_transactions", 51, true},
	InvalidProducerIDMapping:     {"invalid_producer_id_mapping", 49, false},
	TransactionCoordinatorFenced: {"transaction_coordinator_fenced", 52, false},
	TransactionalIDNotFound:      {"transactional_id_not_found", 105, false},
	OperationNotAttempted:        {"operation_not_attempted", 55, false},
	UnstableOffsetCommit:         {"unstable_offset_commit", 88, true},
	TransactionAbortable:         {"transaction_abortable", 120, false},
	InvalidRegularExpression:     {"invalid_regular_expression", 128, false},
	UnknownProducerID:            {"unknown_producer_id", 59, false},
	FetchSessionIDNotFound:       {"fetch_session_id_not_found", 70, true},
	InvalidFetchSessionEpoch:     {"invalid_fetch_session_epoch", 71, true},
	FetchSessionTopicIDError:     {"fetch_session_topic_id_error", 106, true},
	ListenerNotFound:             {"listener_not_found", 72, true},
	TopicDeletionDisabled:        {"topic_deletion_disabled", 73, false},
	FencedEpoch:                  {"fenced_epoch", 74, true},
	UnknownEpoch:                 {"unknown_epoch", 75, true},
	UnsupportedCodec:             {"unsupported_codec", 76, false},
	OffsetNotAvailable:           {"offset_not_available", 78, true},
	InvalidRecord:                {"invalid_record", 87, false},
	UnknownTopicID:               {"unknown_topic_id", 100, true},
	InconsistentTopicID:          {"inconsistent_topic_id", 103, true},
	MismatchedEndpointType:       {"mismatched_endpoint_type", 114, false},
	NotCoordinator:               {"not_coordinator", 16, true},
	CoordinatorLoading:           {"coordinator_loading", 14, true},
	CoordinatorNotAvailable:      {"coordinator_not_available", 15, true},
	OffsetMetadataTooLarge:       {"offset_metadata_too_large", 12, false},
	IllegalGeneration:            {"illegal_generation", 22, false},
	InconsistentGroupProtocol:    {"inconsistent_group_protocol", 23, false},
	InvalidGroupID:               {"invalid_group_id", 24, false},
	UnknownMember:                {"unknown_member", 25, false},
	InvalidSessionTimeout:        {"invalid_session_timeout", 26, false},
	RebalanceInProgress:          {"rebalance_in_progress", 27, false},
	InvalidCommitOffsetSize:      {"invalid_commit_offset_size", 28, false},
	NonEmptyGroup:                {"non_empty_group", 68, false},
	GroupIDNotFound:              {"group_id_not_found", 69, false},
	MemberIDRequired:             {"member_id_required", 79, false},
	GroupMaxSizeReached:          {"group_max_size_reached", 81, false},
	FencedInstanceID:             {"fenced_instance_id", 82, false},
	FencedMemberEpoch:            {"fenced_member_epoch", 110, false},
	UnreleasedInstanceID:         {"unreleased_instance_id", 111, false},
	UnsupportedAssignor:          {"unsupported_assignor", 112, false},
	StaleMemberEpoch:             {"stale_member_epoch", 113, false},
	InvalidRecordState:           {"invalid_record_state", 121, false},
	ShareSessionNotFound:         {"share_session_not_found", 122, true},
	InvalidShareSessionEpoch:     {"invalid_share_session_epoch", 123, true},
	ShareSessionLimitReached:     {"share_session_limit_reached", 133, true},
	RebootstrapRequired:          {"rebootstrap_required", 129, false},
	InvalidTopology:              {"streams_invalid_topology", 130, false},
	InvalidTopologyEpoch:         {"streams_invalid_topology_epoch", 131, false},
	TopologyFenced:               {"streams_topology_fenced", 132, false},
	GroupSubscribedToTopic:       {"group_subscribed_to_topic", 86, false},
	ResourceNotFound:             {"resource_not_found", 91, false},
	SecurityDisabled:             {"security_disabled", 54, false},
	LogDirNotFound:               {"log_dir_not_found", 57, false},
	ReassignmentInProgress:       {"reassignment_in_progress", 60, false},
	DelegationTokensDisabled:     {"delegation_tokens_disabled", 61, false},
	DelegationTokenNotAllowed:    {"delegation_token_not_allowed", 64, false},
	PreferredLeaderNotAvailable:  {"preferred_leader_not_available", 80, true},
	EligibleLeadersNotAvailable:  {"eligible_leaders_not_available", 83, true},
	ElectionNotNeeded:            {"election_not_needed", 84, true},
	NoReassignmentInProgress:     {"no_reassignment_in_progress", 85, false},
	DuplicateResource:            {"duplicate_resource", 92, false},
	UnacceptableCredential:       {"unacceptable_credential", 93, false},
	InvalidUpdateVersion:         {"invalid_update_version", 95, false},
	ThrottlingQuotaExceeded:      {"throttling_quota_exceeded", 89, true},
	Draining:                     {"draining", 6, true},
	LimitExceeded:                {"limit_exceeded", 44, false},
	StaleClaim:                   {"stale_claim", 42, false},
	Revoked:                      {"revoked", 58, false},
	Unacknowledged:               {"unacknowledged", 7, true},
	OffsetMismatch:               {"offset_mismatch", 42, false},
	NotReady:                     {"not_ready", 6, true},
	Moving:                       {"moving", 6, true},
	LeaseExpired:                 {"lease_expired", 6, true},
	NoMajority:                   {"no_majority", 6, true},
	BatchDeferred:                {"batch_deferred", 6, true},
	FetchTimedOut:                {"fetch_timed_out", 7, true},
	MalformedBatch:               {"malformed_batch", -1, false},
	IDReused:                     {"id_reused", 87, false},
}

// Info returns the description of k, or that of Internal if k is out of range.
func (k Kind) Info() Info {
	if k >= kindCount {
		return table[Internal]
	}
	return table[k]
}

// String returns the snake_case name of k.
func (k Kind) String() string { return k.Info().Name }

// Kafka returns the Kafka error code for k.
func (k Kind) Kafka() int16 { return k.Info().Kafka }

// Kinds returns every kind, for tests and for metric label sets.
func Kinds() []Kind {
	out := make([]Kind, kindCount)
	for i := range out {
		out[i] = Kind(i)
	}
	return out
}
