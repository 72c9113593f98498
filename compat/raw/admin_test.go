package raw_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

var _ = register(
	Case{
		ID:   "admin.elect-all",
		What: "ElectLeaders v2 for all topics when every partition has a leader: preferred; unclean",
		Want: "0, listed without partitions; 0, listed without partitions",
	},
	Case{
		ID:   "log-dirs.sizes",
		What: "DescribeLogDirs v4 of a partition with 1 MB",
		Want: "0, one directory, size within 10 %, lag 0, disk space shown",
	},
	Case{ID: "log-dirs.absolute", What: "directory returned by DescribeLogDirs", Want: "an absolute path"},
	Case{
		ID:   "admin.acls-disabled",
		What: "DescribeAcls, CreateAcls of two, DeleteAcls of one, without an authorizer",
		Want: "SECURITY_DISABLED (54); SECURITY_DISABLED (54), SECURITY_DISABLED (54); SECURITY_DISABLED (54)",
	},
	Case{
		ID: "admin.reassign-tool",
		What: "kafka-reassign-partitions.sh: --execute to the current broker, then --list; " +
			"--execute to an unknown broker",
		Want: "started and complete, nothing to list; rejected",
	},
	Case{
		ID: "admin.elect-tool",
		What: "kafka-leader-election.sh for all partitions; for one that has its preferred leader; " +
			"for a missing topic",
		Want: "done; valid replica already elected; fails with unknown topic or partition",
	},
	Case{
		ID:   "admin.elect",
		What: "ElectLeaders v2: preferred, unclean, missing topic, missing partition",
		Want: "ELECTION_NOT_NEEDED (84); ELECTION_NOT_NEEDED (84); UNKNOWN_TOPIC_OR_PARTITION (3); " +
			"UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{
		ID: "admin.reassign",
		What: "AlterPartitionReassignments v1: unchanged; cancel; unknown broker; duplicate broker; no replicas; " +
			"unknown topic",
		Want: "0; NO_REASSIGNMENT_IN_PROGRESS (85); INVALID_REPLICA_ASSIGNMENT (39); " +
			"INVALID_REPLICA_ASSIGNMENT (39); INVALID_REPLICA_ASSIGNMENT (39); UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{
		ID:   "admin.tokens",
		What: "CreateDelegationToken; DescribeDelegationToken on an unauthenticated connection",
		Want: "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED (64); DELEGATION_TOKEN_REQUEST_NOT_ALLOWED (64)",
	},
	Case{
		ID:   "admin.scram",
		What: "DescribeUserScramCredentials: all, an unknown user",
		Want: "0, 0 users; RESOURCE_NOT_FOUND (91)",
	},
	Case{
		ID:   "admin.quorum",
		What: "DescribeQuorum v2: __cluster_metadata, another topic",
		Want: "0, leader is the only voter; UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{ID: "admin.features", What: "UpdateFeatures v1 of an unknown feature", Want: "INVALID_UPDATE_VERSION (95)"},
	Case{
		ID:   "admin.resources",
		What: "ListConfigResources v1 of topics; of an unknown type",
		Want: "0, the topic; UNSUPPORTED_VERSION (35)",
	},
	Case{
		ID:   "admin.log-dir",
		What: "AlterReplicaLogDirs to the current directory; to an unknown directory",
		Want: "0; LOG_DIR_NOT_FOUND (57)",
	},
)

func TestDescribeLogDirs(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, batchOfSize(1_000_000))
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Version = 4
	rt := kmsg.NewDescribeLogDirsRequestTopic()
	rt.Topic, rt.Partitions = topic, []int32{0}
	req.Topics = append(req.Topics, rt)
	resp := do[*kmsg.DescribeLogDirsResponse](c, req)
	got := fmt.Sprintf("%+v", resp)
	path := "none"
	if len(resp.Dirs) == 1 {
		d := resp.Dirs[0]
		got = codeName(d.ErrorCode) + ", one directory"
		for _, topic := range d.Topics {
			for _, p := range topic.Partitions {
				if p.Size > 900_000 && p.Size < 1_100_000 {
					got += ", size within 10 %"
				} else {
					got += fmt.Sprintf(", size %d", p.Size)
				}
				got += fmt.Sprintf(", lag %d", p.OffsetLag)
			}
		}
		if d.TotalBytes > d.UsableBytes && d.UsableBytes > 0 {
			got += ", disk space shown"
		}
		path = d.Dir
		if _, err := os.Stat(d.Dir); filepath.IsAbs(d.Dir) && (err == nil || server.PID() == 0) {
			path = "an absolute path"
		}
	}
	expect(t, "log-dirs.sizes", got)
	expect(t, "log-dirs.absolute", path)
}

// dialWithoutAuthorizer connects to a server that has no ACL authorizer. For Kafka it starts a dedicated server.
func dialWithoutAuthorizer(t *testing.T) *client {
	t.Helper()
	if server.Kind() == harness.Felix {
		return dial(t)
	}
	p, err := harness.NewKafka(harness.Options{
		KafkaProperties: map[string]string{"authorizer.class.name": "", "super.users": ""},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Errorf("stop: %v", err)
		}
	})
	if err := p.Start(ctx); err != nil {
		t.Fatal(err)
	}
	return dialAddr(t, p.Addr())
}

func TestACLRequestsWithoutAuthorizer(t *testing.T) {
	c := dialWithoutAuthorizer(t)
	describe := kmsg.NewPtrDescribeACLsRequest()
	describe.Version = 3
	describe.ResourceType, describe.ResourcePatternType, describe.Operation, describe.PermissionType = 1, 1, 1, 1
	create := kmsg.NewPtrCreateACLsRequest()
	create.Version = 3
	for _, topic := range []string{"a", "b"} {
		create.Creations = append(create.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType: 2, ResourceName: topic, ResourcePatternType: 3, Principal: "User:acme", Host: "*",
			Operation: 3, PermissionType: 3,
		})
	}
	remove := kmsg.NewPtrDeleteACLsRequest()
	remove.Version = 3
	remove.Filters = []kmsg.DeleteACLsRequestFilter{{
		ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1,
	}}
	got := codeName(do[*kmsg.DescribeACLsResponse](c, describe).ErrorCode)
	var created, deleted []string
	for _, r := range do[*kmsg.CreateACLsResponse](c, create).Results {
		created = append(created, codeName(r.ErrorCode))
	}
	for _, r := range do[*kmsg.DeleteACLsResponse](c, remove).Results {
		deleted = append(deleted, codeName(r.ErrorCode))
	}
	expect(t, "admin.acls-disabled", got+"; "+strings.Join(created, ", ")+"; "+strings.Join(deleted, ", "))
}

// javaTool runs a Kafka command-line tool against the shared server. It returns the output and whether the tool
// succeeded.
func javaTool(t *testing.T, class string, args ...string) (text string, ok bool) {
	t.Helper()
	return javaToolAt(t, server.Addr(), class, args...)
}

func javaToolAt(t *testing.T, addr, class string, args ...string) (text string, ok bool) {
	t.Helper()
	if found, _ := filepath.Glob(filepath.Join(harness.KafkaJars(), "kafka-tools-*.jar")); len(found) == 0 {
		t.Fatal("no Kafka jars: run compat/install.sh")
	}
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	argv := append([]string{
		"-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", harness.KafkaJars() + "/*",
		class, "--bootstrap-server", addr,
	}, args...)
	out, err := exec.CommandContext(ctx, "java", argv...).CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return string(out), err == nil
}

func TestReassignTool(t *testing.T) {
	const tool = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
	c := dial(t)
	topic := c.newTopic(1)
	self := c.metadata(9).Brokers[0].NodeID
	plan := func(broker int32) string {
		path := filepath.Join(t.TempDir(), "plan.json")
		text := fmt.Sprintf(`{"version":1,"partitions":[{"topic":%q,"partition":0,"replicas":[%d]}]}`, topic, broker)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	same := plan(self)
	started, ok1 := javaTool(t, tool, "--execute", "--reassignment-json-file", same)
	listed, ok2 := javaTool(t, tool, "--list")
	rejected, _ := javaTool(t, tool, "--execute", "--reassignment-json-file", plan(self+77))
	got := started + listed
	if ok1 && ok2 && strings.Contains(started, "Successfully started partition reassignment") &&
		strings.Contains(listed, "No partition reassignments found") {
		got = "started and complete, nothing to list"
	}
	if strings.Contains(rejected, "Unknown broker") {
		rejected = "rejected"
	}
	expect(t, "admin.reassign-tool", got+"; "+rejected)
}

func TestLeaderElectionTool(t *testing.T) {
	const tool = "org.apache.kafka.tools.LeaderElectionCommand"
	topic := dial(t).newTopic(1)
	all, ok := javaTool(t, tool, "--election-type", "preferred", "--all-topic-partitions")
	one, _ := javaTool(t, tool, "--election-type", "preferred", "--topic", topic, "--partition", "0")
	missing, failed := javaTool(t, tool, "--election-type", "preferred", "--topic", uniqueName(t), "--partition", "0")
	if ok {
		all = "done"
	}
	if strings.Contains(one, "Valid replica already elected for partitions") {
		one = "valid replica already elected"
	}
	if !failed && strings.Contains(missing, "UnknownTopicOrPartitionException") {
		missing = "fails with unknown topic or partition"
	}
	expect(t, "admin.elect-tool", strings.Join([]string{all, one, missing}, "; "))
}

func TestClusterAdminAPIs(t *testing.T) {
	c := dial(t)
	topic, missing := c.newTopic(1), uniqueName(t)
	self := c.metadata(9).Brokers[0].NodeID
	elect := func(kind int8, topic string, partition int32) string {
		req := kmsg.NewPtrElectLeadersRequest()
		req.Version, req.ElectionType, req.TimeoutMillis = 2, kind, 10000
		req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{partition}}}
		return codeName(do[*kmsg.ElectLeadersResponse](c, req).Topics[0].Partitions[0].ErrorCode)
	}
	expect(t, "admin.elect", strings.Join([]string{
		elect(0, topic, 0), elect(1, topic, 0), elect(0, missing, 0), elect(0, topic, 9),
	}, "; "))

	assign := func(topic string, replicas []int32) string {
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		req.Version, req.AllowReplicationFactorChange = 1, true
		req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
			Topic: topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: replicas}},
		}}
		return codeName(do[*kmsg.AlterPartitionAssignmentsResponse](c, req).Topics[0].Partitions[0].ErrorCode)
	}
	expect(t, "admin.reassign", strings.Join([]string{
		assign(topic, []int32{self}), assign(topic, nil), assign(topic, []int32{self + 77}),
		assign(topic, []int32{self, self}),
		assign(topic, []int32{}), assign(missing, []int32{self}),
	}, "; "))

	create, describe := kmsg.NewPtrCreateDelegationTokenRequest(), kmsg.NewPtrDescribeDelegationTokenRequest()
	create.Version, describe.Version = 3, 3
	expect(t, "admin.tokens", codeName(do[*kmsg.CreateDelegationTokenResponse](c, create).ErrorCode)+"; "+
		codeName(do[*kmsg.DescribeDelegationTokenResponse](c, describe).ErrorCode))

	scram := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	users := do[*kmsg.DescribeUserSCRAMCredentialsResponse](c, scram)
	scram.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "nobody"}}
	expect(t, "admin.scram", fmt.Sprintf("%s, %d users; %s", codeName(users.ErrorCode), len(users.Results),
		codeName(do[*kmsg.DescribeUserSCRAMCredentialsResponse](c, scram).Results[0].ErrorCode)))

	quorum := func(topic string) kmsg.DescribeQuorumResponseTopicPartition {
		req := kmsg.NewPtrDescribeQuorumRequest()
		req.Version = 2
		req.Topics = []kmsg.DescribeQuorumRequestTopic{{
			Topic: topic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1),
		}}
		return do[*kmsg.DescribeQuorumResponse](c, req).Topics[0].Partitions[0]
	}
	q := quorum("__cluster_metadata")
	got := fmt.Sprintf("%s, %+v", codeName(q.ErrorCode), q)
	if q.LeaderID == self && len(q.CurrentVoters) == 1 && q.CurrentVoters[0].ReplicaID == self && q.LeaderEpoch >= 0 &&
		q.HighWatermark > 0 {
		got = codeName(q.ErrorCode) + ", leader is the only voter"
	}
	expect(t, "admin.quorum", got+"; "+codeName(quorum(topic).ErrorCode))

	features := kmsg.NewPtrUpdateFeaturesRequest()
	features.Version, features.TimeoutMillis = 1, 10000
	features.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{{
		Feature: "no.such", MaxVersionLevel: 1, UpgradeType: 1,
	}}
	resp := do[*kmsg.UpdateFeaturesResponse](c, features)
	expect(t, "admin.features", codeName(resp.ErrorCode))

	list := kmsg.NewPtrListConfigResourcesRequest()
	list.Version, list.ResourceTypes = 1, []int8{2}
	resources := do[*kmsg.ListConfigResourcesResponse](c, list)
	got = codeName(resources.ErrorCode)
	if slices.ContainsFunc(resources.ConfigResources, func(r kmsg.ListConfigResourcesResponseConfigResource) bool {
		return r.Type == 2 && r.Name == topic
	}) {
		got += ", the topic"
	}
	list.ResourceTypes = []int8{3}
	expect(t, "admin.resources", got+"; "+codeName(do[*kmsg.ListConfigResourcesResponse](c, list).ErrorCode))

	c.mustProduce(topic, 0, valueBatch("a"))
	dirs := kmsg.NewPtrDescribeLogDirsRequest()
	dirs.Version = 4
	here := do[*kmsg.DescribeLogDirsResponse](c, dirs).Dirs[0].Dir
	move := func(dir string) string {
		req := kmsg.NewPtrAlterReplicaLogDirsRequest()
		req.Version = 2
		req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{
			Dir: dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: []int32{0}}},
		}}
		return codeName(do[*kmsg.AlterReplicaLogDirsResponse](c, req).Topics[0].Partitions[0].ErrorCode)
	}
	expect(t, "admin.log-dir", move(here)+"; "+move("/no/such/directory"))
}

func TestElectLeadersForAllTopics(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(2)
	all := func(kind int8) string {
		resp := do[*kmsg.ElectLeadersResponse](c, electRequest(2, kind, "", 0))
		got := codeName(resp.ErrorCode) + ", not listed"
		for _, m := range resp.Topics {
			if m.Topic == topic {
				got = fmt.Sprintf("%s, listed with %d partitions", codeName(resp.ErrorCode), len(m.Partitions))
				if len(m.Partitions) == 0 {
					got = codeName(resp.ErrorCode) + ", listed without partitions"
				}
			}
		}
		return got
	}
	expect(t, "admin.elect-all", all(0)+"; "+all(1))
}
