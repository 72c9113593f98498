package raw_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

const (
	aclSetsPerSeed = 40
	// doomedTopic is the only existing topic that requests delete.
	doomedTopic = "ab-old"
)

// The names are prefixes of each other, and hold characters that have a meaning in Felix's own rules.
var (
	aclTopics    = []string{"a", "ab", "shop.orders", "shop.other"}
	aclGroups    = []string{"a", "ab", "a/b:c", "a*"}
	aclTxnIDs    = []string{"a", "ab", "b c", "a*"}
	requestHosts = []string{"127.0.0.2", "127.0.0.20"}
)

type aclBinding = kmsg.CreateACLsRequestCreation

// aclServer is one of the two servers.
type aclServer struct {
	addr     string
	admin    *client
	app      map[string]*client // by source address
	topicIDs map[string][16]byte
}

// aclComparison gives the user "app" the same ACLs on both servers.
type aclComparison struct {
	*comparison
	servers  [2]*aclServer // Felix, Kafka
	versions map[kmsg.Key][2]int16
	acls     []aclBinding
	outcomes map[string]map[string]bool // Kafka's decisions for each probe
	reported map[string]bool
	compared int
	denied   int
}

// TestDifferentialACLs creates seeded random ACL sets on Apache Kafka and imports Kafka's description of them into Felix.
// Random requests must then get the same decisions from Felix and from Kafka's StandardAuthorizer.
func TestDifferentialACLs(t *testing.T) {
	felix, kafka := startACLServer(t, harness.Felix), startACLServer(t, harness.Kafka)
	d := &aclComparison{
		comparison: &comparison{t: t, felix: felix.admin, kafka: kafka.admin},
		servers:    [2]*aclServer{felix, kafka}, versions: map[kmsg.Key][2]int16{},
		outcomes: map[string]map[string]bool{}, reported: map[string]bool{},
	}
	d.marker = d.kafka.newTopic(1)
	d.negotiateVersions()
	for seed := *differentialSeed; seed < *differentialSeed+*differentialSeeds; seed++ {
		t.Logf("seed %d", seed)
		for set := range uint64(aclSetsPerSeed) {
			d.Rand = rand.New(rand.NewPCG(seed, set))
			d.replaceACLs(d.randomACLs())
			d.compareProbes()
		}
	}
	d.checkCoverage()

	d.replaceACLs(nil)
	for _, s := range d.servers {
		s.runACLTool("--add --allow-principal User:app --producer --idempotent --topic a --transactional-id ab")
	}
	d.awaitKafkaMetadata()
	d.acls = d.kafka.describeAllACLs()
	d.compare("kafka-acls --producer --idempotent", func(c *client) string { return formatACLs(c.describeAllACLs()) })
	d.compareProbes()
	t.Logf("compared %d decisions, of which %d denied something", d.compared, d.denied)
}

// checkCoverage checks that every API of Felix has a probe, and that the ACLs changed the decision of each probe.
func (d *aclComparison) checkCoverage() {
	probed := slices.Clone(unprobedAPIs)
	for _, p := range d.randomProbes() {
		probed = append(probed, p.key)
		if outcomes := d.outcomes[p.name()]; len(outcomes) < 2 && !p.constant {
			d.t.Errorf("the ACLs never affected %s: %v", p.name(), outcomes)
		}
	}
	for _, api := range do[*kmsg.ApiVersionsResponse](d.felix, kmsg.NewPtrApiVersionsRequest()).ApiKeys {
		if key := kmsg.Key(api.ApiKey); !slices.Contains(probed, key) {
			d.t.Errorf("%s has no probe", key.Name())
		}
	}
}

func startACLServer(t *testing.T, kind harness.Kind) *aclServer {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), setupTimeout)
	defer cancel()
	secured, err := harness.StartSecured(ctx, kind, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = secured.Kill() })
	s := &aclServer{addr: secured.Addrs["SASL_PLAINTEXT"], app: map[string]*client{}, topicIDs: map[string][16]byte{}}
	s.admin = dialAddr(t, s.addr)
	s.admin.authenticate("admin", harness.SecuredPassword)
	if code := s.admin.setPassword("app", 1, 4096); code != "0" {
		t.Fatalf("create the user: %s", code)
	}
	for _, host := range requestHosts {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}
		conn, err := dialer.DialContext(ctx, "tcp", s.addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		s.app[host] = &client{t: t, Conn: raw.NewConn(conn)}
		s.app[host].authenticate("app", harness.SecuredPassword)
	}
	return s
}

func (s *aclServer) runACLTool(args string) {
	t := s.admin.t
	t.Helper()
	config := filepath.Join(t.TempDir(), "admin.properties")
	err := os.WriteFile(config, fmt.Appendf(nil, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=admin password=%q;\n",
		harness.SecuredPassword), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-cp", harness.KafkaJars()+"/*",
		"org.apache.kafka.tools.AclCommand", "--bootstrap-server", s.addr, "--command-config", config)
	cmd.Args = append(cmd.Args, strings.Fields(args)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("kafka-acls %s: %v\n%s", args, err, out)
	}
}

// negotiateVersions finds the versions of each API that both servers and kmsg support.
func (d *aclComparison) negotiateVersions() {
	for _, s := range d.servers {
		for _, api := range do[*kmsg.ApiVersionsResponse](s.admin, kmsg.NewPtrApiVersionsRequest()).ApiKeys {
			key := kmsg.Key(api.ApiKey)
			if _, seen := d.versions[key]; !seen && key.Request() != nil {
				d.versions[key] = [2]int16{0, key.Request().MaxVersion()}
			}
			d.versions[key] = [2]int16{max(d.versions[key][0], api.MinVersion), min(d.versions[key][1], api.MaxVersion)}
		}
	}
}

// restoreResources creates the missing topics, groups and transactional IDs. Listings must have something to hide.
func (d *aclComparison) restoreResources() {
	for _, s := range d.servers {
		for _, topic := range append([]string{doomedTopic}, aclTopics...) {
			created := do[*kmsg.CreateTopicsResponse](s.admin, createRequest(topic, 1, 1)).Topics[0]
			if created.ErrorCode == 0 {
				s.topicIDs[topic] = created.TopicID
			}
		}
	}
	d.awaitKafkaMetadata()
	for _, s := range d.servers {
		for _, group := range aclGroups {
			s.mustSucceed(kmsg.FindCoordinator, 3, fields{"CoordinatorKey": group})
			s.mustSucceed(kmsg.OffsetCommit, 8, fields{"Group": group, "MemberID": ""})
		}
		for _, id := range aclTxnIDs {
			s.mustSucceed(kmsg.FindCoordinator, 3, fields{"CoordinatorKey": id, "CoordinatorType": 1})
			s.mustSucceed(kmsg.InitProducerID, 4, fields{"TransactionalID": id, "ProducerID": -1, "ProducerEpoch": -1})
		}
	}
}

// mustSucceed repeats a request of the administrator while a coordinator is loading.
func (s *aclServer) mustSucceed(key kmsg.Key, version int16, values fields) {
	await(s.admin.t, "the coordinator", func() bool {
		results := s.results(do[kmsg.Response](s.admin, s.request(key, version, aclTopics, values)))
		for _, r := range results {
			if err := kerr.ErrorForCode(r.code); kerr.IsRetriable(err) {
				return false
			} else if err != nil {
				s.admin.t.Fatalf("%s %v: %v", key.Name(), values, err)
			}
		}
		return true
	})
}

func (d *aclComparison) randomACLs() (list []aclBinding) {
	c := d.comparison
	for range 1 + d.IntN(40) {
		a := aclBinding{
			ResourceType: pick(c, kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeGroup,
				kmsg.ACLResourceTypeTransactionalId, kmsg.ACLResourceTypeCluster),
			ResourcePatternType: pick(c, kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLResourcePatternTypePrefixed),
			Principal:           pick(c, "User:app", "User:app", "User:app", "User:*", "User:*", "User:ap"),
			Host:                pick(c, "*", "*", "*", requestHosts[0], requestHosts[1]),
			Operation:           kmsg.ACLOperationAll + kmsg.ACLOperation(d.IntN(13)),
			PermissionType:      kmsg.ACLPermissionTypeAllow,
		}
		if d.oneIn(2) {
			a.Operation = pick(c, kmsg.ACLOperationAll, kmsg.ACLOperationRead, kmsg.ACLOperationWrite)
		}
		if d.oneIn(4) {
			a.PermissionType = kmsg.ACLPermissionTypeDeny
		}
		switch a.ResourceType {
		case kmsg.ACLResourceTypeTopic:
			a.ResourceName = pick(c, append([]string{"s", "shop", "shop.", "shop.o", "a*", doomedTopic}, aclTopics...)...)
		case kmsg.ACLResourceTypeGroup:
			a.ResourceName = pick(c, append([]string{"a/", "*"}, aclGroups...)...)
		case kmsg.ACLResourceTypeTransactionalId:
			a.ResourceName = pick(c, append([]string{"b", "*"}, aclTxnIDs...)...)
		default:
			a.ResourceName = "kafka-cluster"
		}
		if a.ResourceType != kmsg.ACLResourceTypeCluster && d.oneIn(4) {
			a.ResourceName, a.ResourcePatternType = "*", kmsg.ACLResourcePatternTypeLiteral
		}
		switch d.IntN(40) { // these affect no request, but an export can hold them
		case 0:
			a.Principal = pick(c, "User:ANONYMOUS", "User:CN=app,O=Acme", "Group:app")
		case 1:
			a.Host = pick(c, "0:0:0:0:0:0:0:1", "client.example")
		case 2:
			a.ResourceType = pick(c, kmsg.ACLResourceTypeDelegationToken, kmsg.ACLResourceTypeUser)
		}
		list = append(list, a)
	}
	return list
}

// replaceACLs creates list on Kafka, and what Kafka then describes on Felix.
func (d *aclComparison) replaceACLs(list []aclBinding) {
	for _, s := range d.servers {
		s.mustSucceed(kmsg.DeleteACLs, 3, anyACL)
	}
	d.restoreResources() // now, because a denial for all users also binds Felix's administrator
	create := func(c *client, list []aclBinding) {
		for i, r := range do[*kmsg.CreateACLsResponse](c, &kmsg.CreateACLsRequest{Version: 3, Creations: list}).Results {
			if r.ErrorCode != 0 {
				d.t.Fatalf("create %s: %s: %s", formatACLs(list[i:i+1]), codeName(r.ErrorCode), stringOrNull(r.ErrorMessage))
			}
		}
	}
	create(d.kafka, list)
	d.awaitKafkaMetadata()
	d.acls = d.kafka.describeAllACLs()
	create(d.felix, d.acls)
	d.compare("the imported ACLs", func(c *client) string { return formatACLs(c.describeAllACLs()) })
}

func (c *client) describeAllACLs() (list []aclBinding) {
	resp := do[*kmsg.DescribeACLsResponse](c, new(aclServer).request(kmsg.DescribeACLs, 3, nil, anyACL))
	if resp.ErrorCode != 0 {
		c.t.Fatalf("describe ACLs: %s", codeName(resp.ErrorCode))
	}
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			list = append(list, aclBinding{
				ResourceType: r.ResourceType, ResourceName: r.ResourceName, ResourcePatternType: r.ResourcePatternType,
				Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.PermissionType,
			})
		}
	}
	return list
}

func formatACLs(list []aclBinding) string {
	var lines []string
	for _, a := range list {
		lines = append(lines, fmt.Sprintf("\n\t%s %s %q: %s %s to %s from %s", a.ResourceType, a.ResourcePatternType,
			a.ResourceName, a.PermissionType, a.Operation, a.Principal, a.Host))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

func (d *aclComparison) compareProbes() {
	probes := slices.Concat(d.randomProbes(), d.randomProbes(), d.randomProbes())
	// Deletions come last, because the servers differ in how long a group without offsets exists.
	for _, deletes := range []bool{false, true} {
		for _, p := range probes {
			if p.deletes == deletes {
				d.compareProbe(p)
			}
		}
	}
}

// compareProbe reports only the first difference of each probe.
func (d *aclComparison) compareProbe(p probe) {
	host, name := pick(d.comparison, requestHosts...), p.name()
	oldest := max(d.versions[p.key][0], p.minVersion)
	version := oldest + int16(d.IntN(int(d.versions[p.key][1]-oldest+1)))
	var results [2][]result
	var decisions [2]string
	for i, s := range d.servers {
		results[i] = s.results(do[kmsg.Response](s.app[host], s.request(p.key, version, p.topics, p.values)))
		decisions[i] = p.decision(results[i])
	}
	if d.outcomes[name] == nil {
		d.outcomes[name] = map[string]bool{}
	}
	d.outcomes[name][decisions[1]] = true
	d.compared++
	if strings.Contains(decisions[1], "denied") || strings.Contains(decisions[1], "AUTHORIZATION_FAILED") {
		d.denied++
	}
	if p.felixDecision != "" {
		decisions[1] = p.felixDecision
	}
	if decisions[0] != decisions[1] && !d.reported[name] {
		d.reported[name] = true
		values := maps.Clone(p.values)
		delete(values, "Records")
		d.t.Errorf("%s v%d from %s, topics %q, %v\nFelix: [%s] in %v\nKafka: [%s] in %v\nACLs:%s", name, version, host,
			p.topics, values, decisions[0], results[0], decisions[1], results[1], formatACLs(d.acls))
	}
	if p.deletes && slices.ContainsFunc(results[1], func(r result) bool { return r.name != "" && r.code == 0 }) {
		d.awaitKafkaMetadata()
	}
}
