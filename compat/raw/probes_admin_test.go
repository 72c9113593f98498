package raw_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

// isExpectedACLCode reports whether code is success (from Kafka, which runs with an authorizer) or SECURITY_DISABLED
// (from Felix, which has none).
func isExpectedACLCode(code int16) bool { return code == 0 || code == 54 }

func probeDescribeACLs(t *testing.T, version int16) string {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.Version = version
	req.ResourceType, req.ResourcePatternType, req.Operation, req.PermissionType = 1, 1, 1, 1
	resp := do[*kmsg.DescribeACLsResponse](dial(t), req)
	return problemUnless(isExpectedACLCode(resp.ErrorCode), "%+v", resp)
}

func probeCreateACLs(t *testing.T, version int16) string {
	req := kmsg.NewPtrCreateACLsRequest()
	req.Version = version
	req.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType: 2, ResourceName: uniqueName(t), ResourcePatternType: 3, Principal: "User:acme", Host: "*",
		Operation: 3, PermissionType: 3,
	}}
	resp := do[*kmsg.CreateACLsResponse](dial(t), req)
	return problemUnless(len(resp.Results) == 1 && isExpectedACLCode(resp.Results[0].ErrorCode), "%+v", resp)
}

func probeDeleteACLs(t *testing.T, version int16) string {
	missing := uniqueName(t)
	req := kmsg.NewPtrDeleteACLsRequest()
	req.Version = version
	req.Filters = []kmsg.DeleteACLsRequestFilter{{
		ResourceType: 2, ResourceName: &missing, ResourcePatternType: 3, Operation: 1, PermissionType: 1,
	}}
	resp := do[*kmsg.DeleteACLsResponse](dial(t), req)
	return problemUnless(len(resp.Results) == 1 && isExpectedACLCode(resp.Results[0].ErrorCode) &&
		len(resp.Results[0].MatchingACLs) == 0, "%+v", resp)
}

func probeAlterReplicaLogDirs(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.Version = version
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{
		Dir: "/no/such/directory", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{
			Topic: topic, Partitions: []int32{0},
		}},
	}}
	resp := do[*kmsg.AlterReplicaLogDirsResponse](c, req)
	return problemUnless(len(resp.Topics) == 1 && resp.Topics[0].Topic == topic && len(resp.Topics[0].Partitions) == 1 &&
		resp.Topics[0].Partitions[0].ErrorCode == 57, "%+v", resp)
}

// tokenRequestNotAllowed is the error code for delegation token requests on an unauthenticated connection.
const tokenRequestNotAllowed = 64

func probeCreateDelegationToken(t *testing.T, version int16) string {
	req := kmsg.NewPtrCreateDelegationTokenRequest()
	req.Version = version
	resp := do[*kmsg.CreateDelegationTokenResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == tokenRequestNotAllowed && len(resp.HMAC) == 0, "%+v", resp)
}

func probeRenewDelegationToken(t *testing.T, version int16) string {
	req := kmsg.NewPtrRenewDelegationTokenRequest()
	req.Version, req.HMAC = version, []byte("none")
	resp := do[*kmsg.RenewDelegationTokenResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == tokenRequestNotAllowed, "%+v", resp)
}

func probeExpireDelegationToken(t *testing.T, version int16) string {
	req := kmsg.NewPtrExpireDelegationTokenRequest()
	req.Version, req.HMAC = version, []byte("none")
	resp := do[*kmsg.ExpireDelegationTokenResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == tokenRequestNotAllowed, "%+v", resp)
}

func probeDescribeDelegationToken(t *testing.T, version int16) string {
	req := kmsg.NewPtrDescribeDelegationTokenRequest()
	req.Version = version
	resp := do[*kmsg.DescribeDelegationTokenResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == tokenRequestNotAllowed && len(resp.TokenDetails) == 0, "%+v", resp)
}

func probeElectLeaders(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	resp := do[*kmsg.ElectLeadersResponse](c, electRequest(version, 0, topic, 0))
	return problemUnless(resp.ErrorCode == 0 && len(resp.Topics) == 1 && resp.Topics[0].Topic == topic &&
		len(resp.Topics[0].Partitions) == 1 &&
		resp.Topics[0].Partitions[0].ErrorCode == 84, "%+v", resp)
}

// electRequest builds an ElectLeaders request for one partition, or for all partitions if topic is "".
func electRequest(version int16, kind int8, topic string, partition int32) *kmsg.ElectLeadersRequest {
	req := kmsg.NewPtrElectLeadersRequest()
	req.Version, req.ElectionType, req.TimeoutMillis = version, kind, 10000
	if topic != "" {
		req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{partition}}}
	}
	return req
}

func probeReassign(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	resp := do[*kmsg.AlterPartitionAssignmentsResponse](c, reassignRequest(version, topic, []int32{
		c.metadata(9).Brokers[0].NodeID,
	}))
	return problemUnless(resp.ErrorCode == 0 && len(resp.Topics) == 1 && resp.Topics[0].Topic == topic &&
		len(resp.Topics[0].Partitions) == 1 &&
		resp.Topics[0].Partitions[0].ErrorCode == 0, "%+v", resp)
}

func reassignRequest(version int16, topic string, replicas []int32) *kmsg.AlterPartitionAssignmentsRequest {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Version, req.TimeoutMillis, req.AllowReplicationFactorChange = version, 10000, true
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic: topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: replicas}},
	}}
	return req
}

func probeListReassignments(t *testing.T, version int16) string {
	req := kmsg.NewPtrListPartitionReassignmentsRequest()
	req.Version, req.TimeoutMillis = version, 10000
	resp := do[*kmsg.ListPartitionReassignmentsResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == 0 && len(resp.Topics) == 0, "%+v", resp)
}

func probeAlterQuotas(t *testing.T, version int16) string {
	c := dial(t)
	user := uniqueName(t)
	resp := do[*kmsg.AlterClientQuotasResponse](c, quotaRequest(version, user, 1000))
	await(t, "the quota", func() bool { return c.describeQuota(1, user) == "producer_byte_rate 1000" })
	removed := do[*kmsg.AlterClientQuotasResponse](c, quotaRequest(version, user, 0))
	return problemUnless(len(resp.Entries) == 1 && resp.Entries[0].ErrorCode == 0 && len(resp.Entries[0].Entity) == 1 &&
		stringOrNull(resp.Entries[0].Entity[0].Name) == user && removed.Entries[0].ErrorCode == 0, "%+v %+v", resp,
		removed)
}

func probeDescribeQuotas(t *testing.T, version int16) string {
	c := dial(t)
	user := uniqueName(t)
	do[*kmsg.AlterClientQuotasResponse](c, quotaRequest(1, user, 1000))
	await(t, "the quota", func() bool { return c.describeQuota(version, user) == "producer_byte_rate 1000" })
	do[*kmsg.AlterClientQuotasResponse](c, quotaRequest(1, user, 0))
	await(t, "the quota to be removed", func() bool { return c.describeQuota(version, user) == "none" })
	return ""
}

func probeDescribeSCRAM(t *testing.T, version int16) string {
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	req.Version = version
	req.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "nobody"}}
	resp := do[*kmsg.DescribeUserSCRAMCredentialsResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == 0 && len(resp.Results) == 1 && resp.Results[0].ErrorCode == 91, "%+v", resp)
}

func probeAlterSCRAM(t *testing.T, version int16) string {
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	req.Version = version
	req.Deletions = []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "nobody", Mechanism: 1}}
	resp := do[*kmsg.AlterUserSCRAMCredentialsResponse](dial(t), req)
	want := int16(31) // Felix does not let anonymous clients change users
	if server.Kind() == harness.Kafka {
		want = 91
	}
	return problemUnless(len(resp.Results) == 1 && resp.Results[0].User == "nobody" && resp.Results[0].ErrorCode == want,
		"%+v", resp)
}

func probeDescribeQuorum(t *testing.T, version int16) string {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Version = version
	req.Topics = []kmsg.DescribeQuorumRequestTopic{{
		Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1),
	}}
	resp := do[*kmsg.DescribeQuorumResponse](dial(t), req)
	if resp.ErrorCode != 0 || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return fmt.Sprintf("%+v", resp)
	}
	p := resp.Topics[0].Partitions[0]
	return problemUnless(p.ErrorCode == 0 && len(p.CurrentVoters) == 1 && p.CurrentVoters[0].ReplicaID == p.LeaderID &&
		(version < 2 || len(resp.Nodes) == 1),
		"%+v", resp)
}

func probeUpdateFeatures(t *testing.T, version int16) string {
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.Version, req.TimeoutMillis = version, 10000
	req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{{
		Feature: "no.such", MaxVersionLevel: 1, UpgradeType: 1,
	}}
	resp := do[*kmsg.UpdateFeaturesResponse](dial(t), req)
	return problemUnless(resp.ErrorCode == 95 && len(resp.Results) == 0, "%+v", resp)
}

func probeListConfigResources(t *testing.T, version int16) string {
	c := dial(t)
	topic := c.newTopic(1)
	req := kmsg.NewPtrListConfigResourcesRequest()
	req.Version = version
	if version >= 1 {
		req.ResourceTypes = []int8{2}
	}
	resp := do[*kmsg.ListConfigResourcesResponse](c, req)
	found := version == 0 // v0 lists only client metrics resources
	for _, r := range resp.ConfigResources {
		found = found || r.Name == topic && r.Type == 2
	}
	return problemUnless(resp.ErrorCode == 0 && found, "%+v", resp)
}
