package server

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestRemovingAnACLStopsWaitingFetchesAndFetchSessions(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app", "kafka.write:kafka-topic:default/orders")
	admin, app := s.addAdmin("default"), s.login("app")
	app.want(s.request(kmsg.Fetch, 13), 29)
	admin.want(s.request(kmsg.CreateACLs, 3), 0)
	session := app.want(s.request(kmsg.Fetch, 12, "SessionEpoch", 0), 0).(*kmsg.FetchResponse).SessionID
	incremental := func(epoch int) kmsg.Request {
		return s.request(kmsg.Fetch, 12, "SessionID", session, "SessionEpoch", epoch, "Topics", nil,
			"MinBytes", 1, "MaxWaitMillis", 30_000)
	}
	app.send(incremental(1))
	admin.want(s.request(kmsg.DeleteACLs, 3), 0)
	app.receive(incremental(1))
	app.want(incremental(2), 29)
	app.want(s.request(kmsg.JoinGroup, 5), 30)

	app.want(s.request(kmsg.Produce, 9), 0)
	admin.want(s.request(kmsg.DeleteACLs, 3, "Operation", kmsg.ACLOperationWrite), 0)
	app.want(s.request(kmsg.Produce, 9, "Records", make([]byte, 512<<10)), 29)

	s.wantAudit("permission denied", "user:app", "object", "topic:orders")
	s.wantAudit("permission denied", "user:app", "object", "group:billing")
	s.wantAudit("permission denied", "user:app", "action", "Produce")
	s.wantAudit("administrative change", "user:admin", "object", "kafka.read on kafka-topic:default/orders for user:app")
	s.wantAudit("administrative change", "default", "object", "topic:orders")
}

func TestRevocationEndsAHeldFetch(t *testing.T) {
	for name, revoke := range map[string]func(*securedNode, *kafkaConn){
		"permission": func(s *securedNode, admin *kafkaConn) { admin.want(s.request(kmsg.DeleteACLs, 3), 0) },
		"user":       func(s *securedNode, _ *kafkaConn) { s.apply(metadata.DeleteUser{Tenant: "default", Name: "app"}) },
	} {
		t.Run(name, func(t *testing.T) {
			s := startSecuredNode(t)
			s.addUser("default", "app", "kafka.write:kafka-topic:default/orders")
			admin, app := s.addAdmin("default"), s.login("app")
			admin.want(s.request(kmsg.CreateACLs, 3), 0)
			admin.want(s.request(kmsg.AlterClientQuotas, 0, "Type", "user", "Key", "consumer_byte_rate", "Value", 1), 0)
			app.want(s.request(kmsg.Produce, 9), 0)
			// This is the form of brod. The first fetch uses up the quota for a minute, so the second is held.
			fetch := s.request(kmsg.Fetch, 10, "MaxBytes", 1<<20)
			app.want(fetch, 0)
			app.send(fetch)
			// Requests are handled in order, so the fetch is held once this record is stored.
			app.send(s.request(kmsg.Produce, 9, "Acks", 0))
			shard, err := s.broker.Leaders().AwaitShard(t.Context(), ids.ShardID{Topic: s.orders}, time.Time{})
			s.check(err)
			testutil.Eventually(t, "the record is stored", func() bool { return shard.Bounds().End == 2 })
			began := time.Now()
			revoke(s, admin)
			p := app.receive(fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0]
			if p.ErrorCode != kerr.RequestTimedOut.Code || time.Since(began) > 20*time.Second {
				t.Errorf("got %+v after %v", p, time.Since(began))
			}
		})
	}
}

func TestSCRAMAcceptsBothSecretsDuringRotation(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("other", "a=b,c")
	idle := s.login("other/a=b,c")
	try := func(user, secret string, want error) {
		t.Helper()
		c := newKafkaClient(t, s.Addrs().Kafka, kgo.SASL(scram.Auth{User: user, Pass: secret}.AsSha256Mechanism()))
		if err := c.Ping(t.Context()); !errors.Is(err, want) {
			t.Errorf("%s with %s: got %v, want %v", user, secret, err, want)
		}
	}
	s.apply(metadata.AlterCredentials{Tenant: "other", Name: "a=b,c", Add: s.credentials("other", "a=b,c", "new")})
	try("other/a=b,c", userSecret, nil)
	try("other/a=b,c", "new", nil)
	try("a=b,c", "new", kerr.SaslAuthenticationFailed)
	idle.want(kmsg.NewPtrMetadataRequest(), 0)

	s.apply(metadata.AlterCredentials{Tenant: "other", Name: "a=b,c", RetireOld: true})
	idle.wantClosed()
	try("other/a=b,c", userSecret, kerr.SaslAuthenticationFailed)
	s.wantAudit("authentication failed", "other/a=b,c", "protocol", "kafka")
	if strings.Contains(fmt.Sprint(s.logs.All()), userSecret) {
		t.Error("the log contains a secret")
	}
}

func TestKafkaAdminAPIsDoNotEscalatePrivileges(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "root", "node.manage:cluster:*")
	s.addUser("default", "team", "rbac.policy.manage:namespace:default/default", "kafka.all:kafka-topic:default/*")
	admin := s.addAdmin("default")
	admin.want(s.request(kmsg.AlterUserSCRAMCredentials, 0, "Name", "root"), 31)
	for _, c := range []*kafkaConn{s.login("team"), s.login("default")} {
		c.want(s.request(kmsg.CreateACLs, 3), 31)
		c.want(s.request(kmsg.AlterUserSCRAMCredentials, 0, "Name", "admin"), 31)
	}
	admin.want(s.request(kmsg.AlterUserSCRAMCredentials, 0, "Name", "admin"), 0)
	s.dial().authenticate("PLAIN", "\x00admin\x00"+userSecret, 58)
}

func TestOAuthBearerSessionFollowsItsToken(t *testing.T) {
	s := startSecuredNode(t)
	signer := createTenant(t, s.Node, "acme", 1)
	bearer := func(claims auth.Claims, permissions ...string) string {
		claims.Tenant = "acme"
		return "n,,\x01auth=Bearer " + mintToken(t, signer, claims, permissions...) + "\x01\x01"
	}
	c := s.dial()
	if ms := c.authenticate("OAUTHBEARER", bearer(auth.Claims{}), 0).SessionLifetimeMillis; ms < 3e6 || ms > 3.6e6 {
		t.Errorf("session lifetime %d ms, want about an hour", ms)
	}
	c.want(s.request(kmsg.CreateTopics, 5), 29)
	c.authenticate("OAUTHBEARER", bearer(auth.Claims{}, "kafka.create:kafka-topic:acme/ord*"), 0)
	c.want(s.request(kmsg.CreateTopics, 5), 0)

	wrong := s.dial()
	wrong.authenticate("OAUTHBEARER", bearer(auth.Claims{Audience: auth.AudienceControlPlane}), 0)
	s.wantAudit("authentication failed", "p:alice", "reason", "audience")
	wrong.want(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte{1}}, 58)

	old, next := s.controller.Image().Tenant("acme").Keys[0], metadata.KeyFromSeed([]byte(strings.Repeat("k", 32)))
	s.apply(metadata.PutSigningKey{Tenant: "acme", Key: next})
	s.apply(metadata.ActivateSigningKey{Tenant: "acme", ID: next.ID})
	s.apply(metadata.RetireSigningKey{Tenant: "acme", ID: old.ID})
	c.wantClosed()
}

func TestClientCertificateNamesTheUser(t *testing.T) {
	ca := testcert.NewCA()
	caFile, _ := writeCertificate(t, ca)
	certFile, keyFile := writeCertificate(t, ca.Server())
	for setting, user := range map[string]string{"cn": "app", "dn": "CN=app,O=Acme"} {
		s := startSecuredNode(t, "FELIX_KAFKA_LISTENERS=SSL://127.0.0.1:0", "FELIX_KAFKA_CLIENT_CA="+caFile,
			"FELIX_TLS_CERT="+certFile, "FELIX_TLS_KEY="+keyFile, "FELIX_KAFKA_CERTIFICATE_USER="+setting)
		dial := func(issuer *testcert.Cert, name string) *kafkaConn {
			cert := issuer.Issue(x509.Certificate{Subject: pkix.Name{CommonName: name, Organization: []string{"Acme"}}})
			d := tls.Dialer{Config: &tls.Config{
				RootCAs:              ca.Pool(),
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert.TLS, nil },
			}}
			nc, err := d.DialContext(t.Context(), "tcp", strings.TrimPrefix(s.Addrs().KafkaListeners, "SSL://"))
			s.check(err)
			s.check(nc.SetDeadline(time.Now().Add(testTimeout)))
			t.Cleanup(func() { _ = nc.Close() })
			return &kafkaConn{nc, s}
		}
		s.apply(metadata.PutPolicy{Policy: metadata.Policy{
			Tenant: "default", Subject: "user:" + user, Action: "stream.publish", Object: "stream:default/default/orders",
		}})
		app := dial(ca, "app")
		app.want(s.request(kmsg.Produce, 9), 0)
		dial(ca, "stranger").want(s.request(kmsg.Produce, 9), 29)
		if _, err := dial(testcert.NewCA(), "app").Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
			t.Errorf("a certificate from another CA: %v", err)
		}
		s.apply(metadata.RevokePrincipal{
			Revocation: metadata.Revocation{Tenant: "default", Principal: "user:" + user, At: time.Now().Unix()},
		})
		app.wantClosed()
		dial(ca, "app").wantClosed()
	}
}

func TestACLNamesACertificateSubjectAsKafkaDoes(t *testing.T) {
	const name = `O=Acme\, Inc.,CN=a\=b`
	s := startSecuredNode(t)
	s.addAdmin("default").want(s.request(kmsg.CreateACLs, 3, "Principal", "User:"+name), 0)
	subject := pkix.RDNSequence{
		{{Type: []int{2, 5, 4, 3}, Value: "a=b"}},
		{{Type: []int{2, 5, 4, 10}, Value: "Acme, Inc."}},
	}
	der, err := asn1.Marshal(subject)
	s.check(err)
	cert := &x509.Certificate{RawSubject: der}
	cert.Subject.FillFromRDNSequence(&subject)
	v := access.Authenticator{Users: s.auth.access, DefaultTenant: "default", DistinguishedName: true}
	id, err := v.VerifyCertificate(cert)
	s.check(err)
	if id.Source.Principal != "user:"+name || len(id.Source.Grants.Permissions()) == 0 {
		t.Errorf("%s has the permissions %v", id.Source.Principal, id.Source.Grants.Permissions())
	}
}

func TestSettingAPasswordClosesNoConnection(t *testing.T) {
	s := startSecuredNode(t)
	s.addUser("default", "app")
	admin, app := s.addAdmin("default"), s.login("app")
	admin.want(s.request(kmsg.AlterUserSCRAMCredentials, 0), 0)
	app.want(kmsg.NewPtrMetadataRequest(), 0)
	admin.want(&kmsg.AlterUserSCRAMCredentialsRequest{
		Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "app", Mechanism: 1}},
	}, 0)
	app.wantClosed()
}

func TestOffsetResetsAreAuditedButRepeatedCommitsAreNot(t *testing.T) {
	s := startSecuredNode(t)
	entries := func() int { return s.logs.FilterField(zap.String("operation", "OffsetCommit")).Len() }
	for _, tc := range []struct {
		clientID string
		want     int
	}{{"consumer-billing-1", 1}, {"felixctl", 3}, {"felix-console", 3}, {"adminclient-1", 3}} {
		client := newKafkaClient(t, s.Addrs().Kafka, kgo.ClientID(tc.clientID),
			kgo.SASL(plain.Auth{User: "default", Pass: userSecret}.AsMechanism()))
		before := entries()
		for offset := range int64(3) {
			var offsets kadm.Offsets
			offsets.AddOffset("orders", 0, offset, -1)
			s.check(kadm.NewClient(client).CommitAllOffsets(t.Context(), "billing", offsets))
		}
		if got := entries() - before; got != tc.want {
			t.Errorf("%s: got %d entries, want %d", tc.clientID, got, tc.want)
		}
	}
	if s.logs.FilterField(zap.String("object", "group:billing topic:orders/0=2")).Len() == 0 {
		t.Errorf("no entry has the new offset: %v", s.logs.All())
	}
}
