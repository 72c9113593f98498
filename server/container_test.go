package server

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func openEnviron(t *testing.T, more ...string) []string {
	return append(more, "FELIX_IMAGE_CONFIG_DIR="+t.TempDir(), "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:0",
		"KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092")
}

func TestContainerCreatesTheListedTopicsOnce(t *testing.T) {
	dir := t.TempDir()
	for _, list := range []string{"orders:3:1,users:1:3:compact", "orders:9:1"} {
		n := startTestNode(t, dir, openEnviron(t, "KAFKA_CREATE_TOPICS="+list)...)
		image := n.controller.Image()
		orders, users := image.Topic("default", "default", "orders"), image.Topic("default", "default", "users")
		if len(orders.Partitions) != 3 || users.Overrides["cleanup.policy"] != "compact" {
			t.Errorf("with %s, got %+v and %+v", list, orders, users)
		}
		if err := n.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	c := loadTestConfig(t, dir, openEnviron(t, "KAFKA_CREATE_TOPICS=a:1:1:never")...).Config
	if _, err := openNode(t.Context(), c, nodeOptions{Logger: zap.NewNop()}); err == nil ||
		!strings.Contains(err.Error(), "KAFKA_CREATE_TOPICS: a") {
		t.Errorf("got %v for an unknown cleanup policy", err)
	}
}

func TestContainerAdvertisesANewAddress(t *testing.T) {
	n := startTestNode(t, t.TempDir(), openEnviron(t, "KAFKA_CREATE_TOPICS=orders:1:1")...)
	a, addr := &advertiser{seeder: n.seeder, logger: n.logger, listeners: n.listeners}, n.Addrs().Kafka
	for _, bad := range []string{
		"", "localhost", "PLAINTEXT://a:0", "PLAINTEXT://a b:1", "a:1", "OTHER://a:1", "FELIXCTL://a:1", "PLAINTEXT://a:1,b:2",
	} {
		if err := a.advertise(t.Context(), bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	cl := newKafkaClient(t, addr)
	var epochs []ids.LeaderEpoch
	for _, text := range []string{strings.Replace(addr, "127.0.0.1", "0.0.0.0", 1), addr} {
		if err := a.advertise(t.Context(), "plaintext://"+text); err != nil {
			t.Fatal(err)
		}
		produce(t, cl, "orders", 5)
		epochs = append(epochs, n.controller.Image().Topic("default", "default", "orders").Partitions[0].Epoch)
	}
	if epochs[0] != epochs[1] {
		t.Errorf("an unchanged address restarted the partitions: epochs %v", epochs)
	}
	if got := consume(t, addr, "orders", 10); len(got) != 10 {
		t.Errorf("got %q", got)
	}
	brokers, err := kadm.NewClient(cl).ListBrokers(t.Context())
	if host, port := metadata.Listeners("A://" + addr).Addr("A"); err != nil || brokers[0].Host != host || brokers[0].Port != port {
		t.Errorf("got %v, %v; want %s", brokers, err, addr)
	}
}

func TestContainerAcceptsHTTPRequestsForTheHostThatItAdvertises(t *testing.T) {
	n := startTestNode(t, t.TempDir(), openEnviron(t)...)
	a, hosts := &advertiser{seeder: n.seeder, logger: n.logger, listeners: n.listeners}, n.listeners.allowedHosts()
	for _, host := range []string{"ci.example.com", "other.example.com"} {
		noError(t, a.advertise(t.Context(), "PLAINTEXT://"+host+":9092"))
		if got := hosts.Allows(&http.Request{Host: "ci.example.com:8081"}); got != (host == "ci.example.com") {
			t.Errorf("after advertising %s, got %v", host, got)
		}
	}
}

func TestAdvertisedHostNameAppliesToAGivenListener(t *testing.T) {
	c := loadTestConfig(t, t.TempDir(), "FELIX_IMAGE_CONFIG_DIR="+t.TempDir(),
		"KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9094", "KAFKA_ADVERTISED_HOST_NAME=localhost").Config
	if got := fmt.Sprintf("%+v", c.Kafka); !strings.Contains(got, "localhost:9094") {
		t.Errorf("got %s", got)
	}
}

const (
	withAuthorizer = "KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
	superUsers     = "KAFKA_SUPER_USERS=User:anna;User:carl"
	allowEveryone  = "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true"
)

func saslEnviron(t *testing.T, user string, more ...string) []string {
	return openEnviron(t, append(more, "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SASL_PLAINTEXT",
		"KAFKA_CLIENT_USERS="+user, "KAFKA_CLIENT_PASSWORDS=pw")...)
}

func adminAs(t *testing.T, n *Node, user, password string) *kadm.Client {
	login := scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
	return kadm.NewClient(newKafkaClient(t, n.Addrs().Kafka, kgo.SASL(login)))
}

func addACL(t *testing.T, c *kadm.Client) error {
	results, err := c.CreateACLs(t.Context(),
		kadm.NewACLs().Topics("a").ResourcePatternType(kadm.ACLPatternLiteral).Deny("User:x").Operations(kadm.OpRead))
	if err != nil {
		return err
	}
	return results[0].Err
}

func TestContainerUsersEndWithTheirVariables(t *testing.T) {
	dir := t.TempDir()
	n := startTestNode(t, dir, saslEnviron(t, "anna", withAuthorizer, superUsers)...)
	anna := adminAs(t, n, "anna", "pw")
	for _, c := range []struct {
		user, password string
		want           error
	}{{"anna", "pw", nil}, {"anna", "other", kerr.InvalidRequest}, {"carl", "stored", nil}} {
		altered, err := anna.AlterUserSCRAMs(t.Context(), nil,
			[]kadm.UpsertSCRAM{{User: c.user, Mechanism: kadm.ScramSha256, Iterations: 8192, Password: c.password}})
		if err != nil || !errors.Is(altered.Error(), c.want) {
			t.Errorf("%+v: got %v, %v", c, altered.Error(), err)
		}
	}
	if users, err := anna.DescribeUserSCRAMs(t.Context()); len(users) != 2 {
		t.Errorf("got the users %v, %v", users, err)
	}
	testutil.Must(t, addACL(t, adminAs(t, n, "carl", "stored")))
	if err := newKafkaClient(t, n.Addrs().Kafka).Ping(t.Context()); err == nil {
		t.Error("kafka.listen serves anonymous clients, although no variable declares it PLAINTEXT")
	}
	for _, environ := range [][]string{
		saslEnviron(t, "ben", withAuthorizer),
		saslEnviron(t, "anna", withAuthorizer, superUsers, "FELIX_KAFKA_TLS=false"), // ends development mode
	} {
		testutil.Must(t, n.Close(t.Context()))
		n = startTestNode(t, dir, environ...)
		if err := addACL(t, adminAs(t, n, "anna", "pw")); !errors.Is(err, kerr.SaslAuthenticationFailed) {
			t.Errorf("%q: the former password got %v", environ, err)
		}
		if err := addACL(t, adminAs(t, n, "carl", "stored")); !errors.Is(err, kerr.ClusterAuthorizationFailed) {
			t.Errorf("%q: the former super user got %v", environ, err)
		}
	}
}

func TestContainerRejectsACLsThatItWouldIgnore(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		variables []string
		want      error
	}{
		{nil, kerr.SecurityDisabled},
		{[]string{withAuthorizer, superUsers}, nil},
	} {
		n := startTestNode(t, dir, saslEnviron(t, "anna", c.variables...)...)
		if err := addACL(t, adminAs(t, n, "anna", "pw")); !errors.Is(err, c.want) {
			t.Errorf("%q: got %v, want %v", c.variables, err, c.want)
		}
		err := n.auth.access.CheckChange(metadata.PutPolicy{Policy: metadata.Policy{Tenant: "default"}})
		if (err == nil) != (c.want == nil) {
			t.Errorf("%q: a grant got %v", c.variables, err)
		}
		testutil.Must(t, n.Close(t.Context()))
	}
}

func TestACLClosesOnlyItsTopicOnEveryPortOfAContainerThatAllowsEveryone(t *testing.T) {
	dir, environ := t.TempDir(), openEnviron(t, withAuthorizer, allowEveryone)
	n := startTestNode(t, dir, environ...)
	web := testhttp.Client{T: t, Addr: n.Addrs().HTTP}
	web.Expect(200, "", "POST /topics/a/records", "confidential")
	testutil.Must(t, addACL(t, kadm.NewClient(newKafkaClient(t, n.Addrs().Kafka))))
	for range 2 {
		kafka := newKafkaClient(t, n.Addrs().Kafka)
		if err := kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "a"}).FirstErr(); !errors.Is(err, kerr.TopicAuthorizationFailed) {
			t.Errorf("writing to the closed topic: got %v", err)
		}
		for _, request := range []string{
			"GET /topics/a/partitions/0/records", "POST /topics/a/records", "POST /topics/a/queues/q/claim",
			"GET /topics/a/queues/q/dead-letters",
		} {
			web.Expect(403, "forbidden", request, "")
		}
		web.Expect(200, "", "POST /topics/b/records", "public")
		web.Expect(200, "public", "POST /topics/b/queues/q/claim", "")
		registry := testhttp.Client{T: t, Addr: n.Addrs().SchemaRegistry}
		registry.Expect(200, "id", "POST /subjects/b-value/versions", `{"schema":"\"string\""}`, "Content-Type: application/json")
		testutil.Must(t, n.Close(t.Context()))
		n = startTestNode(t, dir, environ...)
		web.Addr = n.Addrs().HTTP
	}
	grant := metadata.PutPolicy{Policy: metadata.Policy{Tenant: "default", Object: "stream:default/default/a"}}
	if err := n.auth.access.CheckChange(grant); err == nil {
		t.Error("a grant without an effect was accepted")
	}
}
