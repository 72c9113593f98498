package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/devmode"
	"github.com/felixlog/felix/server/internal/ports"
	"github.com/felixlog/felix/server/internal/provision"
	"github.com/felixlog/felix/txn"
)

// splitCluster is a dedicated controller and a node with a broker-only certificate. Clients must authenticate. The user
// admin is the operator, and shop may manage only the stream "shop". Both have userSecret.
type splitCluster struct {
	t                  *testing.T
	controller, broker *Node
	brokerSettings     provision.Settings
	logs               *observer.ObservedLogs // of the controller
	brokerLogs         *observer.ObservedLogs
	clientCA           *testcert.Cert
}

func startSplitCluster(t *testing.T) *splitCluster {
	plan, dir := planMembers(t, 2, 1), t.TempDir()
	c := &splitCluster{t: t, brokerSettings: plan[1], clientCA: testcert.NewCA()}
	hash, err := access.HashSecret(userSecret)
	c.check(errors.Join(err, os.WriteFile(dir+"/secret", []byte(hash), 0o600)))
	c.check(os.WriteFile(dir+"/ca.pem", c.clientCA.CertPEM, 0o600))
	for _, s := range plan {
		delete(s, "development_dir")
		s["kafka.client_ca"] = dir + "/ca.pem"
	}
	maps.Copy(plan[0], provision.Settings{
		"roles": "controller", "kafka.listen": "", "quic_bind": "", "http.listen": "", "admin.secret_file": dir + "/secret",
	})
	maps.Copy(plan[1], provision.Settings{
		"kafka.listeners": "MTLS://127.0.0.1:9192", "kafka.listener_security_protocol_map": "MTLS:SSL",
		"FELIX_KAFKA_TLS": "false",
	})
	core, logs := observer.New(zap.InfoLevel)
	c.logs = logs
	c.controller, err = Start(memnet.Context(t), Options{Settings: plan[0], Logger: zap.New(core)})
	c.check(err)
	t.Cleanup(c.controller.Abort)
	credentials, err := access.NewCredentials(c.controller.controller.Image(), "default", "shop", userSecret, time.Now())
	c.check(err)
	_, err = c.controller.seeder.Propose(t.Context(), metadata.CreateUser{
		User:     metadata.User{Tenant: "default", Name: "shop", Credentials: credentials},
		Policies: []metadata.Policy{{Action: "stream.manage", Object: "stream:default/default/shop"}},
	})
	c.check(err)
	issueBrokerCertificate(t, plan[1])
	core, c.brokerLogs = observer.New(zap.InfoLevel)
	c.broker, err = Start(memnet.Context(t), Options{Settings: plan[1], Logger: zap.New(core)})
	c.check(err)
	t.Cleanup(c.broker.Abort)
	return c
}

// addBroker starts a second node with a broker-only certificate.
func (c *splitCluster) addBroker() *Node {
	s := maps.Clone(c.brokerSettings)
	maps.Copy(s, provision.Settings{
		"node_id": "node-3", "data_dir": c.t.TempDir(), "peer_bind": "127.0.0.1:7001", "kafka.listen": "127.0.0.1:7002",
		"kafka.listeners": "MTLS://127.0.0.1:7003", "quic_bind": "", "api_bind": "127.0.0.1:7004",
		"metrics_bind": "", "schema_registry.listen": "", "http.listen": "",
		"peer_tls.cert": s["peer_tls.cert"] + "3", "peer_tls.key": s["peer_tls.key"] + "3",
	})
	issueBrokerCertificate(c.t, s)
	return startMember(c.t, s)
}

func issueBrokerCertificate(t *testing.T, s provision.Settings) {
	ca, err := certs.OpenAuthority(filepath.Join(s["peer_tls.ca"], "../../peer-ca"), "", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := ca.IssuePeer(s["node_id"], time.Now(), peer.BrokerOnlyUnit)
	err = errors.Join(err, os.WriteFile(s["peer_tls.cert"], cert, 0o600), os.WriteFile(s["peer_tls.key"], key, 0o600))
	if err != nil {
		t.Fatal(err)
	}
}

func (c *splitCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// request calls the API of n, and returns the body of the response.
func (c *splitCluster) request(n *Node, status int, request, authorization, body string) string {
	c.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, w := httptest.NewRequestWithContext(c.t.Context(), method, path, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/json")
	if r.Header.Set("Authorization", "Bearer "+authorization); !strings.Contains(authorization, ".") {
		r.SetBasicAuth(authorization, userSecret)
	}
	if n.services.api.ServeHTTP(w, r); w.Code != status {
		c.t.Fatalf("%s: got %d %s, want %d", request, w.Code, w.Body, status)
	}
	return w.Body.String()
}

func (c *splitCluster) token(user, audience string) string {
	body := c.request(c.controller, http.StatusOK, "POST /v1/tenants/default/token/exchange", user,
		`{"audience":"`+audience+`"}`)
	c.check(c.broker.controller.Sync(c.t.Context()))
	return strings.Split(body, `"`)[3]
}

// audited counts the controller's audit entries for a principal's requests through the broker.
func (c *splitCluster) audited(message, principal string) int {
	return c.logs.FilterMessage(message).FilterField(zap.String("via", "node-2")).
		FilterField(zap.String("principal", principal)).Len()
}

func TestBrokerCertificateGrantsNoUserPermissions(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		ctx, image := t.Context(), c.broker.controller.Image()
		as := func(credential metadata.ClientCredential, cmd metadata.Command) metadata.Command {
			return metadata.Guarded{Tenant: "default", Credential: credential, Command: cmd}
		}
		grant := metadata.PutPolicy{
			Policy: metadata.Policy{Tenant: "default", Subject: "user:shop", Action: "node.manage", Object: "cluster:*"},
		}
		create := metadata.CreateTopics{Topics: []metadata.NewTopic{{
			ID: ids.NewTopicID(), Tenant: "default", Namespace: "default", Name: "other", Partitions: 1, ReplicationFactor: 1,
		}}}
		stored := image.User("default", "admin").Credentials[0]
		shop := metadata.ClientCredential{Token: c.token("shop", auth.AudienceBroker)}
		admin := metadata.ClientCredential{Token: c.token("admin", auth.AudienceBroker)}
		forged := testcert.NewCA().Issue(x509.Certificate{
			Subject: pkix.Name{CommonName: "admin"}, NotAfter: time.Now().Add(time.Hour),
		})
		for name, cmd := range map[string]metadata.Command{
			"grant":            grant,
			"signing key":      metadata.PutSigningKey{Tenant: "default", Key: access.NewSigningKey()},
			"topic":            create,
			"revocation":       metadata.RevokeNode{ID: "node-1", AtMs: time.Now().UnixMilli()},
			"anonymous":        as(metadata.ClientCredential{}, create),
			"stored key":       as(metadata.ClientCredential{User: "admin", ClientKey: string(stored.StoredKey)}, create),
			"server key":       as(metadata.ClientCredential{User: "admin", ClientKey: string(stored.ServerKey)}, create),
			"static password":  as(metadata.ClientCredential{StaticPassword: "x"}, create),
			"certificate":      as(metadata.ClientCredential{Certificates: string(forged.TLS.Certificate[0])}, create),
			"foreign topic":    as(shop, create),
			"foreign password": as(shop, metadata.AlterCredentials{Tenant: "default", Name: "admin", DiscardNew: true}),
			"not an ACL":       as(admin, grant),
			"not Kafka's":      as(admin, metadata.PutSigningKey{Tenant: "default", Key: access.NewSigningKey()}),
		} {
			before := c.controller.controller.Image().Version()
			res, err := c.broker.controller.Propose(ctx, cmd)
			if err = cmp.Or(err, res.Err); err == nil {
				err = res.Items[0].Err
			}
			kind := errcode.Of(err)
			if kind != errcode.UnauthorizedCluster && kind != errcode.UnauthorizedTopic ||
				c.controller.controller.Image().Version() != before {
				t.Errorf("%s: got %v, want a denial and no change", name, err)
			}
		}
		if n := c.audited("permission denied", "user:shop"); n != 2 {
			t.Errorf("the controller audited %d denials, want 2", n)
		}

		to := rpc.Target{ID: "node-1", Addr: c.controller.peers.Addr()}
		if _, err := c.broker.peers.Dial(ctx, to.ID, to.Addr, "raft"); !errors.Is(err, peer.ErrCertificate) {
			t.Errorf("raft: got %v, want a rejected certificate", err)
		}
		if key := image.Tenant("default").Keys[0]; key.Seed != nil {
			t.Error("the broker has a signing key")
		}
		c.request(c.broker, http.StatusServiceUnavailable, "POST /v1/tenants/default/token/exchange", "admin", "")
		operator := c.token("admin", auth.AudienceControlPlane)
		c.request(c.broker, http.StatusBadRequest, "GET /v1/backup/metadata", operator, "")
	})
}

func TestControllerAuthorizesKafkaChangesForEveryMechanism(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		ctx, addr := t.Context(), c.broker.Addrs().Kafka
		cert := c.clientCA.Issue(x509.Certificate{
			Subject: pkix.Name{CommonName: "shop"}, NotAfter: time.Now().Add(time.Hour),
		})
		mtls := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert.TLS}}
		byCertificate, err := kgo.NewClient(kgo.SeedBrokers("127.0.0.1:9192"), dialTLS(t, mtls))
		c.check(err)
		defer byCertificate.Close()
		clients := map[string]*kgo.Client{
			"SCRAM": newKafkaClient(t, addr, kgo.SASL(scram.Auth{User: "shop", Pass: userSecret}.AsSha512Mechanism())),
			"PLAIN": newKafkaClient(t, addr, kgo.SASL(plain.Auth{User: "shop", Pass: userSecret}.AsMechanism())),
			"token": newKafkaClient(t, addr,
				kgo.SASL(plain.Auth{User: "default", Pass: c.token("shop", auth.AudienceBroker)}.AsMechanism())),
			"mTLS": byCertificate,
		}
		for name, client := range clients {
			admin := kadm.NewClient(client)
			_, created := admin.CreateTopic(ctx, 1, 1, nil, "shop")
			_, repeated := admin.CreateTopic(ctx, 1, 1, nil, "shop")
			grown, growErr := admin.CreatePartitions(ctx, 1, "shop")
			_, deleted := admin.DeleteTopic(ctx, "shop")
			if err := errors.Join(created, growErr, grown.Error(), deleted); err != nil ||
				!errors.Is(repeated, kerr.TopicAlreadyExists) {
				t.Errorf("%s: %v; repeated creation: %v", name, err, repeated)
			}
		}
		if got, want := c.audited("administrative change", "user:shop"), 3*len(clients); got != want {
			t.Errorf("the controller audited %d changes, want %d", got, want)
		}

		operator := kadm.NewClient(
			newKafkaClient(t, addr, kgo.SASL(scram.Auth{User: "admin", Pass: userSecret}.AsSha256Mechanism())),
		)
		acl := kadm.NewACLs().Allow("User:shop").Topics("other").Operations(kadm.OpRead).
			ResourcePatternType(kadm.ACLPatternLiteral)
		created, err := operator.CreateACLs(ctx, acl)
		c.check(err)
		deleted, err := operator.DeleteACLs(ctx, acl.AllowHosts())
		c.check(err)
		users, err := operator.AlterUserSCRAMs(ctx, nil,
			[]kadm.UpsertSCRAM{{User: "new", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: userSecret}})
		c.check(errors.Join(err, users.Error(), created[0].Err, deleted[0].Deleted[0].Err))
		if got := c.audited("administrative change", "user:admin"); got != 3 {
			t.Errorf("the controller audited %d of the operator's changes, want 3", got)
		}
	})
}

func TestControllerVerifiesAForwardedProviderToken(t *testing.T) {
	t.Parallel()
	provider, forger := startProvider(t), startProvider(t) // outside the bubble, because they use real sockets
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startSplitCluster(t), t.Context()
		for _, cmd := range []metadata.Command{
			provider.putIssuer("default", "sub"),
			metadata.PutPolicy{Policy: metadata.Policy{
				Tenant: "default", Subject: "user:app", Action: "kafka.all", Object: "kafka-topic:default/app",
			}},
		} {
			_, err := c.controller.seeder.Propose(ctx, cmd)
			c.check(err)
		}
		bearer := oauth.Auth{Token: provider.token(nil)}.AsMechanism()
		client := newKafkaClient(t, c.broker.Addrs().Kafka, kgo.SASL(bearer))
		_, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, nil, "app")
		if err != nil || c.audited("administrative change", "user:app") != 1 {
			t.Fatalf("got %v, want an audited change; log: %v", err, c.logs.All())
		}
		res, err := c.broker.controller.Propose(ctx, metadata.Guarded{
			Tenant: "default", Credential: metadata.ClientCredential{Token: forger.token(nil)},
			Command: metadata.DeleteTopics{Topics: []metadata.TopicRef{{Namespace: "default", Name: "app"}}},
		})
		if err = cmp.Or(err, res.Err); errcode.Of(err) != errcode.UnauthorizedCluster {
			t.Errorf("with a forged token: got %v, want a denial", err)
		}
	})
}

func TestBrokerCannotChooseWhoIsCharged(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		shop := metadata.ClientCredential{Token: c.token("shop", auth.AudienceBroker)}
		ref := metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "shop"}
		for _, claimed := range []metadata.Guarded{{User: "victim"}, {User: "shop", Operator: true}, {}} {
			claimed.Tenant, claimed.Credential = "default", shop
			claimed.Command = metadata.CreateTopics{Topics: []metadata.NewTopic{{
				Namespace: ref.Namespace, Name: ref.Name, Partitions: 1, ReplicationFactor: 1,
			}}}
			res, err := c.broker.controller.Propose(t.Context(), claimed)
			c.check(cmp.Or(err, res.Err))
			c.check(res.Items[0].Err)
			// An operator's topic would have no owner.
			if owner := c.controller.controller.Image().Topic("default", "default", "shop").Owner; owner != "shop" {
				t.Errorf("user %q, operator %t: the topic is charged to %q", claimed.User, claimed.Operator, owner)
			}
			_, err = c.controller.seeder.Propose(t.Context(), metadata.DeleteTopics{Topics: []metadata.TopicRef{ref}})
			c.check(err)
		}
	})
}

func TestBrokerPlacesACacheAfterTheClientsTokenHasExpired(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startSplitCluster(t), t.Context()
		c.request(c.controller, http.StatusCreated, "POST /v1/tenants/default/namespaces/default/caches",
			c.token("admin", auth.AudienceControlPlane), `{"cache":"c"}`)
		id, err := c.broker.auth.broker.Verify(ctx, "default", c.token("admin", auth.AudienceBroker))
		c.check(err)
		time.Sleep(time.Until(id.Expires) + 2*auth.Leeway)
		admin, cache := c.broker.broker.Admin(), *c.broker.controller.Image().Cache("default", "default", "c")
		if _, err := admin.CacheTopic(ctx, broker.CallerOf(id), &cache); err != nil {
			t.Errorf("an existing cache: %v", err)
		}
		cache.ID, cache.Name = ids.NewTopicID(), "missing"
		if _, err := admin.CacheTopic(ctx, broker.CallerOf(id), &cache); !errors.Is(err, broker.ErrUnknownShard) {
			t.Errorf("a missing cache: got %v, want ErrUnknownShard", err)
		}
	})
}

func dialTLS(t *testing.T, conf *tls.Config) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := memnet.Of(t).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tls.Client(conn, conf), nil
	})
}

func TestBrokerWithoutAuthenticationCreatesTopics(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 2, 1)
		maps.Copy(plan[0], provision.Settings{"roles": "controller", "kafka.listen": "", "quic_bind": "", "http.listen": ""})
		issueBrokerCertificate(t, plan[1])
		startMember(t, plan[0])
		broker := startMember(t, plan[1])
		produce(t, newKafkaClient(t, broker.Addrs().Kafka), "orders", 1)
		if err := broker.seeder.EnsureTransactionsTopic(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestBrokerRelaysAPIWritesToTheController(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		const create, body = "POST /v1/tenants/default/namespaces", `{"namespace":"team"}`
		admin := c.token("admin", auth.AudienceControlPlane)
		c.request(c.broker, http.StatusForbidden, create, c.token("shop", auth.AudienceControlPlane), body)
		c.request(c.broker, http.StatusRequestEntityTooLarge, create, admin, strings.Repeat(" ", 2<<20))
		if got := c.request(c.broker, http.StatusCreated, create, admin, body); !strings.Contains(got, `"team"`) {
			t.Errorf("got %s", got)
		}
		if c.broker.controller.Image().Namespace("default", "team") == nil {
			t.Error("the change is not visible on the broker")
		}
		c.request(c.broker, http.StatusNoContent, "DELETE /v1/tenants/default/namespaces/team", admin, "")
		if c.audited("permission denied", "user:shop") != 1 || c.audited("administrative change", "user:admin") != 2 {
			t.Errorf("the controller's log is incomplete: %v", c.logs.All())
		}
	})
}

func TestRemovedNodeReturnsOnlyWithANewCertificate(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		ctx, admin, s := t.Context(), c.token("admin", auth.AudienceControlPlane), c.brokerSettings
		other := c.addBroker()

		// The thief has a copy of the broker's key, and an open connection to each other node.
		stolen, err := tls.LoadX509KeyPair(s["peer_tls.cert"], s["peer_tls.key"])
		c.check(err)
		creds, err := c.broker.certs.Peer()
		c.check(err)
		ln, err := ports.Listen(memnet.Context(t), "127.0.0.1:0")
		c.check(err)
		thief, err := peer.Serve(ln, peer.Options{
			Node: "node-2",
			Credentials: &peer.Credentials{
				CAs: creds.CAs, Certificate: func() (*tls.Certificate, error) { return &stolen, nil },
			},
			DialContext: func(ctx context.Context, to string) (net.Conn, error) {
				return memnet.Of(t).DialContext(ctx, "tcp", to)
			},
			Advertise: s["peer_bind"],
		})
		c.check(err)
		defer thief.Close()
		var open []*peer.Conn
		for _, n := range []*Node{c.controller, other} {
			conn, err := thief.Dial(ctx, n.peers.Node(), n.peers.Addr(), string(rpc.Control))
			c.check(err)
			open = append(open, conn)
		}

		c.request(c.broker, http.StatusOK, "POST /v1/nodes/node-2/drain", admin, "")
		testutil.EventuallyWithin(t, 10*time.Minute, "the node is drained", func() bool {
			n, _ := c.controller.controller.Image().NodeByID("node-2")
			return c.controller.controller.Image().Copies(n.Broker) == 0
		})
		c.request(c.broker, http.StatusNoContent, "DELETE /v1/nodes/node-2", admin, "")
		if err := <-c.broker.Failed(); !errors.Is(err, liveness.ErrRemoved) {
			t.Errorf("got %v, want ErrRemoved", err)
		}
		c.broker.Abort()
		for _, conn := range open {
			c.check(conn.SetReadDeadline(time.Now().Add(5 * time.Second)))
			if _, err := conn.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the connection to %s stayed open", conn.Node())
			}
		}
		expectStartError(t, s, "was removed or revoked")

		issueBrokerCertificate(t, s)
		s["data_dir"] = t.TempDir()
		startMember(t, s)
		for _, n := range []*Node{c.controller, other} {
			_, err := thief.Dial(ctx, n.peers.Node(), n.peers.Addr(), string(rpc.Control))
			if !errors.Is(err, peer.ErrRevoked) {
				t.Errorf("%s: got %v, want a revoked certificate", n.peers.Node(), err)
			}
		}
	})
}

func TestRemovedControllerIsRevoked(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 3, 3)
		for _, s := range plan[1:] {
			maps.Copy(s, provision.Settings{"roles": "controller", "kafka.listen": "", "quic_bind": "", "http.listen": ""})
		}
		c := &splitCluster{t: t}
		nodes, token := c.startAll(plan)
		c.check(nodes[2].Close(t.Context()))
		c.request(nodes[0], http.StatusNoContent, "DELETE /v1/controllers/node-3", token, "")
		plan[2]["data_dir"] = t.TempDir()
		expectStartError(t, plan[2], "was removed or revoked")
	})
}

func TestSharedCertificateOfARevokedNodeAdmitsNoNewNode(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan, ca := planMembers(t, 5, 3), testcert.NewCA()
		maps.Copy(plan[1], provision.Settings{"roles": "controller", "kafka.listen": "", "quic_bind": "", "http.listen": ""})
		caFile, _, err := ca.WriteFiles(t.TempDir(), "ca")
		noError(t, err)
		cert, key, err := ca.Issue(x509.Certificate{
			DNSNames: []string{"node-1", "node-2", "node-3", "node-4", "node-5", "leaked"},
		}).WriteFiles(t.TempDir(), "shared")
		noError(t, err)
		for _, s := range plan {
			maps.Copy(s, provision.Settings{"peer_tls.ca": caFile, "peer_tls.cert": cert, "peer_tls.key": key})
		}
		c := &splitCluster{t: t}
		nodes, token := c.startAll(plan[:4])
		c.request(nodes[0], http.StatusNoContent, "POST /v1/nodes/leaked/revoke", token, "")
		for _, n := range nodes {
			c.check(n.controller.Sync(t.Context()))
		}
		for _, i := range []int{1, 3} { // only a controller, and only a broker
			c.check(nodes[i].Close(t.Context()))
			n := startMember(t, plan[i])
			for _, other := range []*Node{nodes[0], nodes[2]} {
				_, err := n.peers.Dial(t.Context(), other.peers.Node(), other.peers.Addr(), "none")
				if !errors.Is(err, peer.ErrNoService) {
					t.Errorf("a member got %v, want its certificate to be accepted", err)
				}
			}
		}
		ctx, cancel := context.WithTimeout(memnet.Context(t), 10*time.Second)
		defer cancel()
		if n, err := Start(ctx, Options{Settings: plan[4]}); err == nil {
			n.Abort()
			t.Error("a new node has joined")
		}
		if _, joined := nodes[0].controller.Image().NodeByID("node-5"); joined {
			t.Error("a new node has registered")
		}
	})
}

func TestBrokerActsOnlyForItsOwnTransactionShards(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 2, 1)
		first := startMember(t, plan[0])
		ctx := t.Context()
		produce(t, newKafkaClient(t, first.Addrs().Kafka), "orders", 1)
		if err := first.seeder.EnsureTransactionsTopic(ctx); err != nil {
			t.Fatal(err)
		}
		issueBrokerCertificate(t, plan[1])
		broker, orders := startMember(t, plan[1]), first.controller.Image().Topic("default", "default", "orders").Shard(0)
		enlist := rpc.NewMethod[*txn.Enlistment, txn.Enlisted]("Transactions.Enlist", rpc.Transactions)
		_, err := enlist.Call(ctx, broker.rpc, rpc.Target{ID: "node-1", Addr: first.peers.Addr()},
			&txn.Enlistment{Partitions: []ids.ShardID{orders}, Add: true})
		if err == nil || !strings.Contains(err.Error(), "has no replica") {
			t.Errorf("got %v, want a rejection", err)
		}
	})
}

func TestRevokingALiveNodeDisconnectsIt(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		admin := c.token("admin", auth.AudienceControlPlane)
		c.request(c.controller, http.StatusNoContent, "POST /v1/nodes/node-2/revoke", admin, "")
		if err := <-c.broker.Failed(); !errors.Is(err, peer.ErrRevoked) {
			t.Errorf("got %v, want ErrRevoked", err)
		}
		testutil.EventuallyWithin(t, time.Minute, "the node loses its lease", func() bool {
			n, _ := c.controller.controller.Image().NodeByID("node-2")
			return !n.Live
		})
	})
}

func TestLeaderOfTheControllersRemovesItself(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c, plan := &splitCluster{t: t}, planMembers(t, 4, 4)
		nodes, token := c.startAll(plan)
		l, _ := nodes[0].controller.Leadership()
		i := slices.IndexFunc(nodes, func(n *Node) bool { return n.peers.Node() == l.Leader })
		leader, other, path := nodes[i], nodes[(i+1)%len(nodes)], "/v1/nodes/"+string(l.Leader)
		c.request(leader, http.StatusOK, "POST "+path+"/drain", token, "")
		testutil.EventuallyWithin(t, 10*time.Minute, "the node is drained", func() bool {
			n, _ := leader.controller.Image().NodeByID(l.Leader)
			return leader.controller.Image().Copies(n.Broker) == 0
		})
		c.request(leader, http.StatusNoContent, "DELETE "+path, token, "")
		<-leader.Failed()
		c.check(leader.Close(t.Context()))
		testutil.EventuallyWithin(t, time.Minute, "three controllers remain", func() bool {
			return len(other.controller.Members(t.Context())) == 3
		})
	})
}

// startAll starts a development cluster, and returns its nodes and the operator's token.
func (c *splitCluster) startAll(plan []provision.Settings) ([]*Node, string) {
	nodes := make([]*Node, len(plan))
	var wg sync.WaitGroup
	for i := range plan {
		wg.Go(func() { nodes[i] = startMember(c.t, plan[i]) })
	}
	wg.Wait()
	token, err := os.ReadFile(devmode.Files{Dir: plan[0]["development_dir"]}.APIToken())
	c.check(err)
	return nodes, strings.TrimSpace(string(token))
}
