package raw_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"go.yaml.in/yaml/v3"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

// composeService is a server with the environment of a Compose file in testdata, on free ports.
type composeService struct {
	dir            string
	host, internal string            // the addresses of the file's ports 9092 and 29092
	addrs          map[string]string // Felix's ready file
}

func startComposeService(t *testing.T, kind harness.Kind, file string, variables ...string) *composeService {
	t.Helper()
	ports, err := harness.FreePorts(3)
	testutil.Must(t, err)
	port := func(i int) string { return fmt.Sprint(":", ports[i]) }
	s := &composeService{dir: t.TempDir(), host: "127.0.0.1" + port(0), internal: "127.0.0.1" + port(1)}
	text := strings.NewReplacer(":9092", port(0), ":29092", port(1), ":9093", port(2)).
		Replace(testutil.ReadFile(t, filepath.Join("testdata", file)))
	var compose struct {
		Services map[string]struct{ Environment map[string]string }
	}
	testutil.Must(t, yaml.Unmarshal([]byte(text), &compose))
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		compose.Services["kafka"].Environment[name] = value
	}
	command := s.felixCommand
	if kind == harness.Kafka {
		command = s.kafkaCommand
	}
	argv, ready := command(t, compose.Services["kafka"].Environment)
	p, err := harness.StartProcess(filepath.Join(s.dir, "log"), argv...)
	testutil.Must(t, err)
	t.Cleanup(func() { _ = p.Kill() })
	ctx, cancel := context.WithTimeout(t.Context(), setupTimeout)
	defer cancel()
	testutil.Must(t, p.WaitReady(ctx, ready))
	return s
}

func (s *composeService) felixCommand(t *testing.T, env map[string]string) (argv []string, ready func() bool) {
	bin, err := harness.FelixBinary()
	testutil.Must(t, err)
	argv = []string{"env", "-i", "HOME=" + s.dir, "FELIX_IMAGE_CONFIG_DIR=" + t.TempDir()}
	for name, value := range env {
		argv = append(argv, name+"="+value)
	}
	listeners, readyFile := map[string]string{}, filepath.Join(s.dir, "ready.json")
	for _, name := range []string{"native", "api", "metrics", "http", "schema-registry"} {
		listeners[name] = "127.0.0.1:0"
	}
	return append(argv, harness.FelixArgv(bin, s.dir+"/data", readyFile, listeners)...), func() bool {
		s.addrs = harness.ReadReadyFile(readyFile)
		return s.addrs != nil
	}
}

// kafkaCommand converts the variables to properties, as Apache's image does.
func (s *composeService) kafkaCommand(t *testing.T, env map[string]string) (argv []string, ready func() bool) {
	properties, path := map[string]string{"log.dirs": s.dir + "/data"}, s.dir+"/server.properties"
	for name, value := range env {
		properties[strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(name, "KAFKA_"), "_", "."))] = value
	}
	testutil.Must(t, harness.WriteKafkaProperties(path, properties))
	testutil.Must(t, harness.FormatKafka(t.Context(), path))
	return harness.KafkaArgv(path), func() bool {
		conn, err := net.Dial("tcp", s.internal)
		return err == nil && conn.Close() == nil && signIn(t, s.host, "PLAIN", "admin", "admin").Ping(t.Context()) == nil
	}
}

func signIn(t *testing.T, addr, mechanism, user, password string) *kgo.Client {
	c, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.AllowAutoTopicCreation(), kgo.SASL(map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: user, Pass: password}.AsMechanism(),
		"SCRAM-SHA-512": scram.Auth{User: user, Pass: password}.AsSha512Mechanism(),
	}[mechanism]))
	testutil.Must(t, err)
	t.Cleanup(c.Close)
	return c
}

func (s *composeService) felixctl(t *testing.T, args string) (string, error) {
	bin, err := harness.FelixBinary()
	testutil.Must(t, err)
	cmd := exec.CommandContext(t.Context(), filepath.Join(filepath.Dir(bin), "felixctl"), strings.Fields(args)...)
	cmd.Env = []string{"FELIX_CLI_CONFIG=" + s.dir + "/data/dev/felixctl.toml"}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestContainerWithSASLNeedsCredentialsOnEveryPort(t *testing.T) {
	for _, c := range []struct{ file, mechanism, disabled, onPlaintext string }{
		{"plain.yml", "PLAIN", "SCRAM-SHA-512", "0"},
		{"scram.yml", "SCRAM-SHA-512", "PLAIN", ""},
		{"authorizer.yml", "PLAIN", "SCRAM-SHA-512", codeName(29)},
	} {
		t.Run(c.file, func(t *testing.T) {
			s := startComposeService(t, harness.Felix, c.file)
			record := &kgo.Record{Topic: "orders", Value: []byte("confidential")}
			testutil.Must(t, signIn(t, s.host, c.mechanism, "admin", "admin").ProduceSync(t.Context(), record).FirstErr())
			testutil.Must(t, signIn(t, s.host, c.mechanism, "app", "pw").Ping(t.Context()))
			for _, wrong := range [][3]string{
				{c.mechanism, "app", "admin"}, {c.mechanism, "mallory", "pw"}, {c.disabled, "app", "pw"},
			} {
				if signIn(t, s.host, wrong[0], wrong[1], wrong[2]).Ping(t.Context()) == nil {
					t.Errorf("%q was accepted", wrong)
				}
			}
			for entry := range strings.SplitSeq(s.addrs["kafka_listeners"], ",") {
				name, addr, _ := strings.Cut(entry, "://")
				if name == "PLAINTEXT" {
					if got := codeName(dialAddr(t, addr).fetch("orders", 0, 0).ErrorCode); got != c.onPlaintext {
						t.Errorf("an anonymous fetch got %s, want %s", got, c.onPlaintext)
					}
				} else if resp, _ := dialAddr(t, addr).try(fetchRequest("orders", 0, 0)); resp != nil {
					t.Errorf("%s responded to an anonymous fetch: %+v", name, resp)
				}
			}
			s.checkOtherPorts(t)
		})
	}
}

func (s *composeService) checkOtherPorts(t *testing.T) {
	const sub = "sub orders --exit"
	for _, args := range []string{"cache create c", "cache put c k v", "topic list", sub + " --user admin --secret admin"} {
		if out, err := s.felixctl(t, args); err != nil {
			t.Errorf("felixctl %s: %v: %s", args, err, out)
		}
	}
	if out, err := s.felixctl(t, sub+" --token none"); err == nil || strings.Contains(out, "confidential") {
		t.Errorf("the native port served a client without a token: %s", out)
	}
	const admin = "admin:admin@"
	cacheKey, subjects := s.addrs["http"]+"/caches/c/keys/k", s.addrs["schema_registry"]+"/subjects"
	records := s.addrs["http"] + "/topics/orders/partitions/0/records"
	for url, want := range map[string]int{
		cacheKey: 401, admin + cacheKey: 200, subjects: 401, admin + subjects: 200, records: 401, admin + records: 200,
		"ANONYMOUS:@" + records: 401, s.addrs["api"] + "/v1/tenants/default/users": 401,
		s.addrs["metrics"] + "/subjects": 404,
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+url, http.NoBody)
		testutil.Must(t, err)
		resp, err := http.DefaultClient.Do(req)
		testutil.Must(t, err)
		testutil.Must(t, resp.Body.Close())
		if resp.StatusCode != want {
			t.Errorf("%s: got status %d, want %d", url, resp.StatusCode, want)
		}
	}
}

// containerRequests lists who may make each request after setUpContainerACLs, besides the super user.
var containerRequests = []struct {
	key           kmsg.Key
	version       int16
	topic         string
	values        fields
	app, stranger bool
}{
	{kmsg.Metadata, 9, "orders", nil, true, false},
	{kmsg.Metadata, 9, "news", nil, false, true},
	{kmsg.Produce, 9, "orders", fields{"Acks": -1, "Records": valueBatch("v")}, true, false},
	{kmsg.Produce, 9, "orders-eu", fields{"Acks": -1, "Records": valueBatch("v")}, false, false},
	{kmsg.Produce, 9, "news", fields{"Acks": -1, "Records": valueBatch("v")}, false, false},
	{kmsg.Fetch, 12, "orders", nil, true, false},
	{kmsg.Fetch, 12, "orders-eu", nil, false, false},
	{kmsg.Fetch, 12, "news", nil, false, true},
	{kmsg.Fetch, 12, "prices", nil, true, true},
	{kmsg.Fetch, 12, "unlisted", nil, false, false},
	{kmsg.CreateTopics, 5, "orders-new", nil, true, false},
	{kmsg.CreateTopics, 5, "new", nil, false, false},
	{kmsg.FindCoordinator, 3, "", fields{"CoordinatorKey": "packers"}, true, false},
	{kmsg.FindCoordinator, 3, "", fields{"CoordinatorKey": "others"}, false, false},
	{kmsg.FindCoordinator, 3, "", fields{"CoordinatorKey": "tx", "CoordinatorType": 1}, false, false},
	{kmsg.InitProducerID, 4, "", fields{"ProducerID": -1, "ProducerEpoch": -1}, true, false},
	{kmsg.DescribeACLs, 3, "", anyACL, false, false},
	{kmsg.DescribeUserSCRAMCredentials, 0, "", nil, false, false},
	{kmsg.IncrementalAlterConfigs, 1, "", fields{"ResourceType": 4}, false, false},
	{kmsg.DeleteTopics, 5, "orders-eu", fields{"TopicNames": []string{"orders-eu"}}, false, false},
}

func setUpContainerACLs(admin *client) {
	for _, topic := range []string{"orders", "orders-eu", "news", "prices", "unlisted"} {
		admin.createTopic(topic, 1)
	}
	const literal, read = kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLOperationRead
	own := allowApp("orders", kmsg.ACLResourcePatternTypePrefixed, kmsg.ACLOperationAll)
	denial, group := allowApp("orders-eu", literal, kmsg.ACLOperationAll), allowApp("packers", literal, read)
	anonymous, everyone := allowApp("news", literal, read), allowApp("prices", literal, read)
	denial.Principal, denial.PermissionType = "User:*", kmsg.ACLPermissionTypeDeny
	group.ResourceType, anonymous.Principal, everyone.Principal = kmsg.ACLResourceTypeGroup, "User:ANONYMOUS", "User:*"
	list := []aclBinding{own, denial, group, anonymous, everyone}
	codes := admin.createACLs(list...)
	await(admin.t, "the ACLs, created with "+codes, func() bool { return len(admin.describeAllACLs()) == len(list) })
}

func TestContainerAuthorizesAsKafkaDoes(t *testing.T) {
	for _, kind := range []harness.Kind{harness.Felix, harness.Kafka} {
		t.Run(string(kind), func(t *testing.T) {
			s := startComposeService(t, kind, "authorizer.yml")
			admin, app, stranger := dialAddr(t, s.host), dialAddr(t, s.host), dialAddr(t, s.internal)
			admin.authenticate("admin", "admin")
			app.authenticate("app", "pw")
			setUpContainerACLs(admin)
			for _, r := range containerRequests {
				allowed := whoMay(admin, r.key, r.version, r.topic, r.values, stranger, app, admin)
				if want := []bool{r.stranger, r.app, true}; !slices.Equal(allowed, want) {
					t.Errorf("%s %s: anonymous, app and admin are allowed %v, want %v", r.key.Name(), r.topic, allowed, want)
				}
			}
		})
	}
}

// whoMay sends a request with each client, and reports for which it was authorized.
func whoMay(admin *client, key kmsg.Key, version int16, topic string, values fields, clients ...*client) (allowed []bool) {
	requests := &aclServer{admin: admin}
	for _, c := range clients {
		ok := true
		for _, result := range requests.results(do[kmsg.Response](c, requests.request(key, version, []string{topic}, values))) {
			ok = ok && !strings.Contains(codeName(result.code), "AUTHORIZATION_FAILED")
		}
		allowed = append(allowed, ok)
	}
	return allowed
}

func TestContainerThatAllowsEveryoneAuthorizesAsKafkaDoes(t *testing.T) {
	const stages = 3 // no ACLs, those of setUpContainerACLs, and one on the cluster
	outcomes := map[harness.Kind][]string{}
	for _, kind := range []harness.Kind{harness.Felix, harness.Kafka} {
		s := startComposeService(t, kind, "authorizer.yml", "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true")
		admin, app, stranger := dialAddr(t, s.host), dialAddr(t, s.host), dialAddr(t, s.internal)
		admin.authenticate("admin", "admin")
		app.authenticate("app", "pw")
		for stage := range stages {
			switch stage {
			case 1:
				setUpContainerACLs(admin)
			case 2:
				acl := allowApp("kafka-cluster", kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLOperationDescribe)
				acl.ResourceType = kmsg.ACLResourceTypeCluster
				before := len(admin.describeAllACLs())
				await(t, "the ACL, created with "+stranger.createACLs(acl), func() bool { return len(admin.describeAllACLs()) > before })
			}
			for _, r := range containerRequests {
				if r.key != kmsg.DeleteTopics || stage != 1 { // the next stage needs the topic
					allowed := whoMay(admin, r.key, r.version, r.topic, r.values, stranger, app)
					outcomes[kind] = append(outcomes[kind], fmt.Sprintln("stage", stage, r.key.Name(), r.topic, allowed))
				}
			}
		}
		if kind == harness.Felix {
			s.checkClosedTopicOnOtherPorts(t)
		}
	}
	for i, want := range outcomes[harness.Kafka] {
		if got := outcomes[harness.Felix][i]; got != want {
			t.Errorf("anonymous and app: Felix has %sKafka has %s", got, want)
		}
	}
	if all := strings.Join(outcomes[harness.Kafka], ""); !strings.Contains(all, "[false true]") || !strings.Contains(all, "[true false]") {
		t.Errorf("the ACLs had no effect:\n%s", all)
	}
}

// checkClosedTopicOnOtherPorts checks that app, which may read orders and not news, finds no way to read news.
func (s *composeService) checkClosedTopicOnOtherPorts(t *testing.T) {
	const asApp = " --user app --secret pw"
	for args, allowed := range map[string]bool{
		"sub news --exit": true, "sub orders --exit" + asApp: true, "sub unlisted --exit" + asApp: true,
		"sub news --exit" + asApp: false, "queue poll news workers" + asApp: false,
		"backup create " + t.TempDir() + asApp: false, "user create ANONYMOUS" + asApp: false,
	} {
		if out, err := s.felixctl(t, args); allowed != (err == nil) {
			t.Errorf("felixctl %s: got %v: %s", args, err, out)
		}
	}
	web := testhttp.Client{T: t, Addr: "app:pw@" + s.addrs["http"]}
	web.Expect(200, "", "GET /topics/orders/partitions/0/records", "")
	web.Expect(403, "", "GET /topics/news/partitions/0/records", "")
}
