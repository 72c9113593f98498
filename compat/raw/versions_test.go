package raw_test

import (
	"encoding/binary"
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
		ID:   "api-versions.join-0",
		What: "ApiVersions: JoinGroup range includes 0 and 1 (old librdkafka turns groups off without them)",
		Want: "0-9",
	},
	Case{
		ID: "api-versions.static",
		What: "ApiVersions includes the static membership versions: JoinGroup 5, SyncGroup 3, Heartbeat 3, " +
			"LeaveGroup 3, OffsetCommit 7",
		Want: "all served",
	},
	Case{ID: "api-versions.v0", What: "ApiVersions v0", Want: "0, layout of v0"},
	Case{ID: "api-versions.v1", What: "ApiVersions v1", Want: "0, layout of v1"},
	Case{ID: "api-versions.v2", What: "ApiVersions v2", Want: "0, layout of v2"},
	Case{ID: "api-versions.v3", What: "ApiVersions v3", Want: "0, layout of v3"},
	Case{ID: "api-versions.v4", What: "ApiVersions v4", Want: "0, layout of v4"},
	Case{ID: "api-versions.v5", What: "ApiVersions v5", Want: "0, layout of v5"},
	Case{ID: "api-versions.ranges", What: "version ranges advertised by ApiVersions v4", Want: "same as Kafka 4.4"},
	Case{
		ID:   "api-versions.expected-node",
		What: "ApiVersions v5 that names this node; another node; another cluster; only a cluster; only a node",
		Want: "0; REBOOTSTRAP_REQUIRED (129); REBOOTSTRAP_REQUIRED (129); INVALID_REQUEST (42); INVALID_REQUEST (42)",
	},
	Case{
		ID:   "api-versions.metadata-version",
		What: "the feature `metadata.version` in ApiVersions v3 and v4",
		Want: "supported 7-33; finalized 33-33; supported 7-33; finalized 33-33",
	},
	Case{
		ID:   "api-versions.same",
		What: "advertised ranges in v0 and v4, with and without TLS, before and after SASL",
		Want: "identical",
	},
	Case{
		ID:   "api-versions.v99",
		What: "ApiVersions v99 with a random body",
		Want: "UNSUPPORTED_VERSION (35), v0 layout, only key 18, range 0-5; a v4 on the same connection: 0",
	},
	Case{
		ID:   "api-versions.empty-name",
		What: "ApiVersions v3 with an empty client software name",
		Want: "INVALID_REQUEST (42)",
	},
	Case{
		ID:   "api-versions.bad-name",
		What: "ApiVersions v3 with a space in the client software version",
		Want: "INVALID_REQUEST (42)",
	},
	Case{
		ID:   "api-versions.produce-0",
		What: "ApiVersions: Produce range (old librdkafka stops compressing when it starts above 0)",
		Want: "0-13",
	},
	Case{
		ID:   "api-versions.layout",
		What: "exact layout of the response to ApiVersions v99",
		Want: "correlation id, error 35, one key, nothing else",
	},
	Case{ID: "api-versions.handshake-0", What: "ApiVersions: SaslHandshake range", Want: "0-1"},
	Case{ID: "api-versions.fetch-12", What: "ApiVersions: Fetch range includes 12", Want: "4-18"},
	Case{
		ID:   "api-versions.features",
		What: "ApiVersions v3: features whose minimum is 0, finalized features at level 0",
		Want: "none",
	},
	Case{
		ID:   "api-versions.quick",
		What: "ApiVersions v0 and v4 as first requests, plaintext and SASL listener",
		Want: "each served immediately",
	},
	Case{ID: "api-versions.authenticate-2", What: "ApiVersions: SaslAuthenticate range", Want: "0-2"},
	Case{
		ID:   "api-versions.group-protocol",
		What: "ApiVersions: ConsumerGroupHeartbeat (68) and ConsumerGroupDescribe (69)",
		Want: "0-1, 0-1",
	},
)

// versionRange is an inclusive range of API versions.
type versionRange struct{ min, max int16 }

// kafkaRanges holds the versions that Kafka 4.4 advertises for the APIs that Felix supports.
var kafkaRanges = map[kmsg.Key]versionRange{
	kmsg.ConsumerGroupHeartbeat: {0, 1}, kmsg.ConsumerGroupDescribe: {0, 1},
	kmsg.Produce: {0, 13}, kmsg.Fetch: {4, 18}, kmsg.ListOffsets: {1, 11}, kmsg.Metadata: {0, 13},
	kmsg.SASLHandshake: {0, 1}, kmsg.ApiVersions: {0, 5}, kmsg.CreateTopics: {2, 7}, kmsg.DeleteTopics: {1, 6},
	kmsg.DeleteRecords: {0, 2}, kmsg.InitProducerID: {0, 5}, kmsg.OffsetForLeaderEpoch: {2, 4},
	kmsg.DescribeConfigs: {1, 4}, kmsg.AlterConfigs: {0, 2}, kmsg.DescribeLogDirs: {1, 5}, kmsg.SASLAuthenticate: {0, 2},
	kmsg.CreatePartitions: {0, 3}, kmsg.IncrementalAlterConfigs: {0, 1}, kmsg.DescribeCluster: {0, 2},
	kmsg.DescribeProducers: {0, 0}, kmsg.DescribeTopicPartitions: {0, 0},
	kmsg.OffsetCommit: {2, 10}, kmsg.OffsetFetch: {1, 10}, kmsg.FindCoordinator: {0, 6}, kmsg.JoinGroup: {0, 9},
	kmsg.Heartbeat: {0, 4}, kmsg.LeaveGroup: {0, 5}, kmsg.SyncGroup: {0, 5}, kmsg.DescribeGroups: {0, 6},
	kmsg.ListGroups: {0, 5}, kmsg.DeleteGroups: {0, 3}, kmsg.OffsetDelete: {0, 0},
	kmsg.DescribeACLs: {1, 3}, kmsg.CreateACLs: {1, 3}, kmsg.DeleteACLs: {1, 3}, kmsg.AlterReplicaLogDirs: {1, 2},
	kmsg.CreateDelegationToken: {1, 3}, kmsg.RenewDelegationToken: {1, 2}, kmsg.ExpireDelegationToken: {1, 2},
	kmsg.DescribeDelegationToken: {1, 3}, kmsg.ElectLeaders: {0, 2}, kmsg.AlterPartitionAssignments: {0, 1},
	kmsg.ListPartitionReassignments: {0, 0}, kmsg.DescribeClientQuotas: {0, 1}, kmsg.AlterClientQuotas: {0, 1},
	kmsg.DescribeUserSCRAMCredentials: {0, 0}, kmsg.AlterUserSCRAMCredentials: {0, 0}, kmsg.DescribeQuorum: {0, 2},
	kmsg.UpdateFeatures: {0, 2}, kmsg.ListConfigResources: {0, 1},
	kmsg.ShareGroupHeartbeat: {1, 1}, kmsg.ShareGroupDescribe: {1, 1}, kmsg.ShareFetch: {1, 2},
	kmsg.ShareAcknowledge: {1, 2}, kmsg.DescribeShareGroupOffsets: {0, 1}, kmsg.AlterShareGroupOffsets: {0, 0},
	kmsg.DeleteShareGroupOffsets: {0, 0}, kmsg.StreamsGroupHeartbeat: {0, 1}, kmsg.StreamsGroupDescribe: {0, 1},
	kmsg.TxnOffsetCommit: {0, 6},
}

// legacyMinVersions holds the versions below Kafka 4's minimum that kafka-go and other fixed-version clients send.
var legacyMinVersions = map[kmsg.Key]int16{
	kmsg.CreateTopics: 0, kmsg.DeleteTopics: 0, kmsg.DescribeConfigs: 0, kmsg.OffsetCommit: 1, kmsg.DescribeLogDirs: 0,
	kmsg.DescribeACLs: 0, kmsg.CreateACLs: 0, kmsg.DeleteACLs: 0,
}

// apiVersions sends an ApiVersions request of the given version.
func (c *client) apiVersions(version int16) *kmsg.ApiVersionsResponse {
	c.t.Helper()
	req := kmsg.NewPtrApiVersionsRequest()
	req.Version, req.ClientSoftwareName, req.ClientSoftwareVersion = version, "raw-suite", "1.0"
	return do[*kmsg.ApiVersionsResponse](c, req)
}

// advertisedRanges returns the version ranges in resp, keyed by API.
func advertisedRanges(resp *kmsg.ApiVersionsResponse) map[kmsg.Key]versionRange {
	out := map[kmsg.Key]versionRange{}
	for _, k := range resp.ApiKeys {
		out[kmsg.Key(k.ApiKey)] = versionRange{k.MinVersion, k.MaxVersion}
	}
	return out
}

func (s versionRange) String() string { return fmt.Sprintf("%d-%d", s.min, s.max) }

func TestApiVersions(t *testing.T) {
	for version := range int16(6) {
		resp := dial(t).apiVersions(version)
		expect(t, fmt.Sprintf("api-versions.v%d", version),
			fmt.Sprintf("%s, layout of v%d", codeName(resp.ErrorCode), version))
	}
	served := advertisedRanges(dial(t).apiVersions(4))
	var wrong []string
	for key, want := range kafkaRanges {
		got, ok := served[key]
		if lower, allowed := legacyMinVersions[key]; allowed && got.min >= lower && got.min <= want.min {
			got.min = want.min
		}
		if !ok || got != want {
			wrong = append(wrong, fmt.Sprintf("%s %v instead of %v", key.Name(), got, want))
		}
	}
	slices.Sort(wrong)
	if len(wrong) == 0 {
		wrong = []string{"same as Kafka 4.4"}
	}
	expect(t, "api-versions.ranges", strings.Join(wrong, "; "))
	expect(t, "api-versions.produce-0", served[kmsg.Produce].String())
	expect(t, "api-versions.handshake-0", served[kmsg.SASLHandshake].String())
	expect(t, "api-versions.fetch-12", served[kmsg.Fetch].String())
	expect(t, "api-versions.authenticate-2", served[kmsg.SASLAuthenticate].String())
	groups := "absent"
	heartbeat, ok1 := served[kmsg.ConsumerGroupHeartbeat]
	describe, ok2 := served[kmsg.ConsumerGroupDescribe]
	if ok1 || ok2 {
		groups = fmt.Sprintf("%v, %v", heartbeat, describe)
	}
	expect(t, "api-versions.group-protocol", groups)
}

func TestApiVersionsMatchAcrossListeners(t *testing.T) {
	want := fmt.Sprint(advertisedRanges(dial(t).apiVersions(4)))
	got := "identical"
	compare := func(where string, c *client) {
		if s := fmt.Sprint(advertisedRanges(c.apiVersions(4))); s != want {
			got = where + ": " + s + ", plaintext: " + want
		}
	}
	if s := fmt.Sprint(advertisedRanges(dial(t).apiVersions(0))); s != want {
		got = "v0: " + s + ", v4: " + want
	}
	c := dialAddr(t, saslAddr(t))
	compare("before SASL", c)
	c.authenticate("acme", "acme-secret")
	compare("after SASL", c)
	compare("TLS", dialTLS(t, tlsAddr(t)))
	expect(t, "api-versions.same", got)
}

func TestUnknownApiVersionsVersion(t *testing.T) {
	c := dial(t)
	id := "raw"
	body := []byte{0x9c, 0x21, 0xff, 0x07, 0x55, 0x00, 0xfe, 0x80, 0x91, 0x3c, 0xff}
	payload := append(raw.AppendHeader(nil, 18, 99, 77, &id, true), body...)
	if err := c.SendBytes(raw.Frame(payload)); err != nil {
		t.Fatal(err)
	}
	b, err := c.ReadFrame()
	if err != nil {
		t.Fatal(err)
	}
	req := kmsg.NewPtrApiVersionsRequest() // the response must use the v0 layout
	decoded, err := raw.Decode(req, 77, b)
	if err != nil {
		t.Fatal(err)
	}
	resp := decoded.(*kmsg.ApiVersionsResponse)
	keys := "other keys"
	if len(resp.ApiKeys) == 1 && resp.ApiKeys[0].ApiKey == 18 {
		keys = fmt.Sprintf("only key 18, range %d-%d", resp.ApiKeys[0].MinVersion, resp.ApiKeys[0].MaxVersion)
	}
	again := c.apiVersions(4)
	expect(t, "api-versions.v99", fmt.Sprintf("%s, v0 layout, %s; a v4 on the same connection: %s",
		codeName(resp.ErrorCode), keys, codeName(again.ErrorCode)))
	layout := fmt.Sprintf("% x", b)
	if len(b) == 4+2+4+6 && binary.BigEndian.Uint16(b[4:]) == 35 && binary.BigEndian.Uint32(b[6:]) == 1 {
		layout = "correlation id, error 35, one key, nothing else"
	}
	expect(t, "api-versions.layout", layout)
}

func TestClientSoftwareName(t *testing.T) {
	for id, nameAndVersion := range map[string][2]string{
		"api-versions.empty-name": {"", "1.0"}, "api-versions.bad-name": {"raw", "1 0"},
	} {
		req := kmsg.NewPtrApiVersionsRequest()
		req.Version, req.ClientSoftwareName, req.ClientSoftwareVersion = 3, nameAndVersion[0], nameAndVersion[1]
		expect(t, id, codeName(do[*kmsg.ApiVersionsResponse](dial(t), req).ErrorCode))
	}
}

func TestApiVersionsChecksExpectedNode(t *testing.T) {
	m := dial(t).metadata(12)
	cluster, node := m.ClusterID, m.Brokers[0].NodeID
	send := func(cluster *string, node int32) int16 {
		return do[*kmsg.ApiVersionsResponse](dial(t), &kmsg.ApiVersionsRequest{
			Version: 5, ClientSoftwareName: "raw", ClientSoftwareVersion: "1", ClusterID: cluster, NodeID: node,
		}).ErrorCode
	}
	expect(t, "api-versions.expected-node", codeNames(
		send(cluster, node), send(cluster, node+1), send(new("other"), node), send(cluster, -1), send(nil, node),
	))
}

func TestApiVersionsReportsMetadataVersion(t *testing.T) {
	var got []string
	for _, version := range []int16{3, 4} {
		resp := dial(t).apiVersions(version)
		for _, f := range resp.SupportedFeatures {
			if f.Name == "metadata.version" {
				got = append(got, fmt.Sprintf("supported %d-%d", f.MinVersion, f.MaxVersion))
			}
		}
		for _, f := range resp.FinalizedFeatures {
			if f.Name == "metadata.version" {
				got = append(got, fmt.Sprintf("finalized %d-%d", f.MinVersionLevel, f.MaxVersionLevel))
			}
		}
	}
	expect(t, "api-versions.metadata-version", strings.Join(got, "; "))
}

func TestApiVersionsOmitsLevelZeroFeatures(t *testing.T) {
	resp := dial(t).apiVersions(3)
	var bad []string
	for _, f := range resp.SupportedFeatures {
		if f.MinVersion == 0 {
			bad = append(bad, "supported "+f.Name)
		}
	}
	for _, f := range resp.FinalizedFeatures {
		if f.MaxVersionLevel == 0 {
			bad = append(bad, "finalized "+f.Name)
		}
	}
	if len(resp.FinalizedFeatures) > 0 && resp.FinalizedFeaturesEpoch < 0 {
		bad = append(bad, "finalized features without an epoch")
	}
	if len(bad) == 0 {
		bad = []string{"none"}
	}
	expect(t, "api-versions.features", strings.Join(bad, ", "))
}

func TestApiVersionsAsFirstRequest(t *testing.T) {
	got := "each served immediately"
	for _, addr := range []string{server.Addr(), saslAddr(t)} {
		for _, version := range []int16{0, 4} {
			begin := time.Now()
			resp := dialAddr(t, addr).apiVersions(version)
			if d := time.Since(begin); resp.ErrorCode != 0 || d > time.Second {
				got = fmt.Sprintf("v%d: %s after %v", version, codeName(resp.ErrorCode), d)
			}
		}
	}
	expect(t, "api-versions.quick", got)
}

func TestGroupAPIVersionsAreAdvertised(t *testing.T) {
	served := advertisedRanges(dial(t).apiVersions(4))
	expect(t, "api-versions.join-0", served[kmsg.JoinGroup].String())
	got := "all served"
	for key, version := range map[kmsg.Key]int16{
		kmsg.JoinGroup: 5, kmsg.SyncGroup: 3, kmsg.Heartbeat: 3, kmsg.LeaveGroup: 3, kmsg.OffsetCommit: 7,
	} {
		if s, ok := served[key]; !ok || s.min > version || s.max < version {
			got = fmt.Sprintf("%s %v", key.Name(), s)
		}
	}
	expect(t, "api-versions.static", got)
}
