package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/compat/harness"
)

var (
	aclUsers  = []string{"alice", "bob", "carol", "dave", "erin"}
	aclTopics = []string{"orders", "orders2", "pay.eu", "pay.secret", "logs"}
	aclHosts  = []string{"127.0.0.1", "127.0.0.2", "127.0.1.1"}
)

// sourceACLs are arguments of kafka-acls.sh --add.
var sourceACLs = []string{
	"--allow-principal User:alice --producer --consumer --topic orders --group packers --transactional-id orders-1",
	"--allow-principal User:bob --allow-principal User:erin --operation All --topic pay. --group pay- " +
		"--transactional-id pay- --resource-pattern-type prefixed",
	"--deny-principal User:bob --operation Read --operation DescribeConfigs --topic pay.secret",
	"--allow-principal User:carol --operation Read --topic * --group *",
	"--deny-principal User:carol --deny-principal User:erin --deny-host 127.0.0.2 --operation All --topic pay --resource-pattern-type prefixed",
	"--allow-principal User:dave --allow-host 127.0.0.2 --allow-host 127.0.1.0/24 --operation Write --topic orders",
	"--allow-principal User:* --operation Write --operation Describe --topic logs",
	"--deny-principal User:* --deny-host 127.0.1.0/24 --operation Write --topic logs",
	"--allow-principal User:erin --operation Describe --operation DescribeConfigs --operation ClusterAction --cluster",
	"--allow-principal Group:staff --operation All --topic *",
}

func signIn(t *testing.T, s *harness.Secured, user, host string) *kgo.Client {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Fetch.Int16(), 12) // the last with topic names
	return (&peer{t: t, addr: s.Addrs["SASL_PLAINTEXT"]}).dial(kgo.Dialer(dialer.DialContext), kgo.MaxVersions(versions),
		kgo.SASL(scram.Auth{User: user, Pass: harness.SecuredPassword}.AsSha512Mechanism()))
}

// outcomes sends a table of requests as each user from each host. It returns whether each was allowed.
func outcomes(t *testing.T, s *harness.Secured) (map[string]bool, error) {
	ctx, allowed := t.Context(), map[string]bool{}
	var unexpected error
	for _, user := range aclUsers {
		for _, host := range aclHosts {
			c := signIn(t, s, user, host)
			for name, send := range aclRequests(c) {
				err := send(ctx)
				code, _ := errors.AsType[*kerr.Error](err)
				denied := code != nil && strings.HasSuffix(code.Message, "_AUTHORIZATION_FAILED")
				if allowed[fmt.Sprintf("%s from %s: %s", user, host, name)] = !denied; err != nil && !denied {
					unexpected = fmt.Errorf("%s of %s: %w", name, user, err)
				}
			}
			c.Close()
		}
	}
	return allowed, unexpected
}

func aclRequests(c *kgo.Client) map[string]func(context.Context) error {
	admin, requests := kadm.NewClient(c), map[string]func(context.Context) error{}
	for _, topic := range aclTopics {
		requests["produce to "+topic] = func(ctx context.Context) error {
			return c.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr()
		}
		requests["read "+topic] = func(ctx context.Context) error {
			req, partition := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
			req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
			resp, err := req.RequestWith(ctx, c.SeedBrokers()[0])
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		}
		requests["describe the configs of "+topic] = func(ctx context.Context) error {
			_, err := admin.DescribeTopicConfigs(ctx, topic)
			return err
		}
		requests["add partitions to "+topic] = func(ctx context.Context) error {
			results, err := admin.ValidateCreatePartitions(ctx, 1, topic)
			return errors.Join(err, results.Error())
		}
	}
	for _, group := range []string{"packers", "pay-1", "other"} {
		requests["fetch the offsets of "+group] = func(ctx context.Context) error {
			_, err := admin.FetchOffsets(ctx, group)
			if errors.Is(err, kerr.GroupIDNotFound) {
				return nil
			}
			return err
		}
	}
	for _, id := range []string{"orders-1", "pay-1"} {
		requests["use the transactional ID "+id] = func(ctx context.Context) error {
			req := kmsg.NewPtrInitProducerIDRequest()
			req.TransactionalID, req.TransactionTimeoutMillis = &id, 10_000
			resp, err := req.RequestWith(ctx, c)
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(resp.ErrorCode)
		}
	}
	requests["list quotas"] = func(ctx context.Context) error {
		_, err := admin.DescribeClientQuotas(ctx, false, nil)
		return err
	}
	requests["add an ACL"] = func(ctx context.Context) error {
		results, err := admin.CreateACLs(ctx, kadm.NewACLs().Allow("User:x").Topics("x").Operations(kadm.OpRead).
			ResourcePatternType(kadm.ACLPatternLiteral))
		for _, r := range results {
			err = errors.Join(err, r.Err)
		}
		return err
	}
	return requests
}

func TestCopiedACLsDecideAsOnKafka(t *testing.T) {
	t.Setenv("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1")
	ctx, servers := t.Context(), map[harness.Kind]*harness.Secured{}
	for _, kind := range []harness.Kind{harness.Kafka, harness.Felix} {
		s, err := harness.StartSecured(ctx, kind, t.TempDir())
		must(t, err)
		t.Cleanup(func() { must(t, s.Kill()) })
		servers[kind] = s
	}
	kafka, felix := servers[harness.Kafka], servers[harness.Felix]
	source := newPeer(t, kafka.Addr())
	for _, user := range append(slices.Clone(aclUsers), "admin") {
		_, err := source.admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{
			{User: user, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: harness.SecuredPassword},
		})
		must(t, err)
	}
	_, err := source.admin.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("alice")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 5e6}, {Key: "request_percentage", Value: 200}},
	}})
	must(t, err)
	kafkaACLs := func(line string) {
		cmd := exec.CommandContext(ctx, "java", append([]string{
			"-cp", harness.KafkaJars() + "/*", "org.apache.kafka.tools.AclCommand", "--bootstrap-server", kafka.Addr(), "--force",
		}, strings.Fields(line)...)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
	}
	const groupDenial = " --deny-principal Group:interns --operation Read --topic orders"
	for _, line := range append(slices.Clone(sourceACLs), groupDenial) {
		kafkaACLs("--add " + line)
	}

	password := writeFile(t, harness.SecuredPassword)
	binary, err := harness.FelixBinary()
	must(t, err)
	try := func(line string) (string, error) {
		line += fmt.Sprintf(" --brokers %s --user admin --secret-file %s --config %s", felix.Addrs["SASL_PLAINTEXT"], password, writeFile(t, ""))
		out, err := exec.CommandContext(ctx, filepath.Join(filepath.Dir(binary), "felixctl"), strings.Fields(line)...).CombinedOutput()
		return string(out), err
	}
	ctl := func(line string, parts ...string) string {
		t.Helper()
		out, err := try(line)
		if err != nil || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out, part) }) {
			t.Fatalf("felixctl %s: %v, want %q in\n%s", line, err, parts, out)
		}
		return out
	}
	copyACLs := fmt.Sprintf("acl copy --yes --from %s --source-ca-file %s --source-mechanism PLAIN --source-user admin "+
		"--source-secret-file %s", kafka.Addrs["SASL_SSL"], writeFile(t, string(kafka.CA.CertPEM)), password)
	if out, err := try(copyACLs); err == nil || !strings.Contains(out, "Group:interns") || strings.Contains(ctl("acl ls"), "alice") {
		t.Fatalf("a DENY for a group must stop the copy: %v\n%s", err, out)
	}
	kafkaACLs("--remove" + groupDenial)
	eventually(t, func() error {
		_, err := try(copyACLs + " --dry-run")
		return err
	})
	t.Log(ctl(copyACLs, "Group:staff", "cluster_action", "request_percentage", "binds administrators", strings.Join(aclUsers, ", ")))
	ctl(copyACLs, "nothing to copy")
	ctl("quota client ls", "user=alice  5000000")
	for _, user := range aclUsers {
		ctl("user set-password " + user + " --password-file " + password)
	}
	for _, topic := range aclTopics {
		source.createTopic(topic)
		ctl("topic create " + topic)
	}

	var want, got map[string]bool
	eventually(t, func() (err error) { want, err = outcomes(t, kafka); return err })
	eventually(t, func() (err error) { got, err = outcomes(t, felix); return err })
	allowed := 0
	for _, request := range slices.Sorted(maps.Keys(want)) {
		if got[request] != want[request] {
			t.Errorf("%s: Kafka allows it: %t, Felix: %t", request, want[request], got[request])
		}
		if want[request] {
			allowed++
		}
	}
	t.Logf("%d of %d requests are allowed", allowed, len(want))
	if allowed < len(want)/10 || allowed > len(want)*9/10 {
		t.Error("the table does not test both outcomes")
	}
}
