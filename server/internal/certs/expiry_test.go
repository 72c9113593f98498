package certs

import (
	"bytes"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/server/internal/config"
)

const day = 24 * time.Hour

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// member is a node with the files of felix init, and a clock that the test sets.
type member struct {
	*Store
	dir string
	now time.Time
}

// newMember issues the certificates now, from CAs of the given age.
func newMember(t *testing.T, caAge time.Duration) *member {
	m := &member{dir: t.TempDir(), now: time.Now()}
	path := func(name string) string { return filepath.Join(m.dir, name) }
	serverCA, err := OpenAuthority(path("ca"), ServerCAName, m.now.Add(-caAge))
	check(t, err)
	peerCA, err := OpenAuthority(path("peer-ca"), PeerCAName, m.now.Add(-caAge))
	check(t, err)
	cert, key, err := serverCA.IssueServer([]string{"10.0.0.1"}, m.now)
	check(t, err)
	peerCert, peerKey, err := peerCA.IssuePeer("a", m.now)
	check(t, err)
	for name, text := range map[string][]byte{"server.pem": cert, "server.key": key, "peer.pem": peerCert, "peer.key": peerKey} {
		check(t, os.WriteFile(path(name), text, 0o600))
	}
	m.Store = NewStore(&config.Config{
		NodeID: "a", Kafka: config.KafkaConfig{Listen: ":9092", Advertise: "10.0.0.1:9092", TLS: true},
		TLS: config.TLSConfig{
			CertFile: path("server.pem"), KeyFile: path("server.key"),
			APICertFile: path("server.pem"), APIKeyFile: path("server.key"),
		},
		Cluster: config.ClusterConfig{
			Controllers: []config.Controller{{ID: "a"}},
			CertFile:    path("peer.pem"), KeyFile: path("peer.key"), CAFile: path("peer-ca.pem"),
		},
	}, nil, zap.NewNop(), func() time.Time { return m.now })
	_, err = m.Clients()
	check(t, err)
	_, err = m.API()
	check(t, err)
	_, err = m.Peer()
	check(t, err)
	return m
}

// expectTexts checks that each text has the parts of one element of want, which "*" separates.
func expectTexts(t *testing.T, texts []string, want ...string) {
	t.Helper()
	for _, pattern := range want {
		matches := func(text string) bool {
			return !slices.ContainsFunc(strings.Split(pattern, "*"), func(part string) bool { return !strings.Contains(text, part) })
		}
		if !slices.ContainsFunc(texts, matches) {
			t.Errorf("no %q in %q", pattern, texts)
		}
	}
	if len(texts) != len(want) {
		t.Errorf("got %q, want %d texts", texts, len(want))
	}
}

func TestCertificateIsANoticeBeforeItsEndAndAProblemAfterIt(t *testing.T) {
	m := newMember(t, 0)
	m.now = m.now.Add(334 * day)
	expectTexts(t, slices.Concat(m.Findings()))

	m.now = m.now.Add(2 * day)
	problems, notices := m.Findings()
	expectTexts(t, problems)
	expectTexts(t, notices, "server.pem expires on*felix init renew", "peer.pem expires on*felix init renew")

	m.now = m.now.Add(30 * day)
	problems, notices = m.Findings()
	expectTexts(t, problems, "server.pem expired on*felix init renew", "peer.pem expired on*felix init renew")
	expectTexts(t, notices)
}

func TestCAThatEndsFirstIsReported(t *testing.T) {
	m := newMember(t, caLifetime-5*day)
	_, notices := m.Findings()
	expectTexts(t, notices, "/ca.pem expires on*replace-ca server add", "/peer-ca.pem expires on*replace-ca peer add")
	u, want := m.inUse.Load(), float64(m.now.Add(5*day).Unix())
	if listeners, peer := earliestEnd(u.listeners...), earliestEnd(u.peer); listeners != want || peer != want {
		t.Errorf("the metrics are %v and %v, want %v", listeners, peer, want)
	}
}

func TestOnlyTheIssuersOfACertificateCount(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	intermediate := func(root *testcert.Cert, name string, left time.Duration) *testcert.Cert {
		return root.Issue(x509.Certificate{
			Subject: pkix.Name{CommonName: name}, IsCA: true, KeyUsage: x509.KeyUsageCertSign,
			NotBefore: now.Add(-1000 * day), NotAfter: now.Add(left),
		})
	}
	root := testcert.NewCA()
	issuer, unrelated := intermediate(root, "issuer", day), intermediate(root, "unrelated", -day)
	leaf := issuer.Issue(x509.Certificate{NotBefore: now.Add(-day), NotAfter: now.Add(100 * day)})
	leaf.CertPEM = slices.Concat(leaf.CertPEM, issuer.CertPEM)
	c := new(config.Config)
	var err error
	c.TLS.APICertFile, c.TLS.APIKeyFile, err = leaf.WriteFiles(dir, "api")
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "ca.crt"), unrelated.CertPEM, 0o600))
	s := NewStore(c, nil, zap.NewNop(), time.Now)
	_, err = s.API()
	check(t, err)
	expectTexts(t, slices.Concat(s.Findings()), `"issuer"*api.pem expires on*from its issuer`)
}

func TestShortLivedCertificateIsReportedInTheLastTenthOfItsLife(t *testing.T) {
	start := time.Now()
	cert := &x509.Certificate{NotBefore: start, NotAfter: start.Add(10 * time.Hour)}
	if EndsSoon(cert, start.Add(539*time.Minute)) || !EndsSoon(cert, start.Add(541*time.Minute)) {
		t.Error("the warning does not begin an hour before the end")
	}
}

func TestRejectedFilesAreANoticeUntilTheyAreCorrected(t *testing.T) {
	m := newMember(t, 0)
	for _, name := range []string{"server.key", "peer.pem", "peer-ca.pem"} {
		file := filepath.Join(m.dir, name)
		good, err := os.ReadFile(file)
		check(t, err)
		check(t, os.WriteFile(file, []byte("damaged"), 0o600))
		expectTexts(t, slices.Concat(m.Findings()), "cannot load*"+strings.TrimSuffix(name, ".key"))
		check(t, os.WriteFile(file, good, 0o600))
		expectTexts(t, slices.Concat(m.Findings()))
	}
}

func TestAdvertisedAddressThatTheCertificateLacksIsANotice(t *testing.T) {
	m := newMember(t, 0)
	m.config.Kafka.Advertise, m.config.Native.Advertise = "10.0.0.33:9092", "10.0.0.34:5000"
	problems, notices := m.Findings()
	expectTexts(t, problems)
	expectTexts(t, notices, "server.pem lacks the advertised address 10.0.0.33*felix init renew --san 10.0.0.33")
	m.config.Kafka.TLS = false
	expectTexts(t, slices.Concat(m.Findings()))
}

func TestExpiredPeerCertificateStopsTheStartWithARemedy(t *testing.T) {
	m := newMember(t, 2*certLifetime)
	ca, err := OpenAuthority(filepath.Join(m.dir, "peer-ca"), "", m.now)
	check(t, err)
	cert, key, err := ca.IssuePeer("a", m.now.Add(-certLifetime-day))
	check(t, err)
	check(t, os.WriteFile(m.config.Cluster.CertFile, cert, 0o600))
	check(t, os.WriteFile(m.config.Cluster.KeyFile, key, 0o600))
	if err = Check(m.config); err == nil {
		t.Fatal("the certificate was accepted")
	}
	expectTexts(t, []string{err.Error()}, "peer.pem expired on*felix init renew")
}

func TestRunningNodeRenewsItsGeneratedCertificate(t *testing.T) {
	start := time.Now()
	now, c := start, &config.Config{DataDir: t.TempDir(), Development: true}
	s := NewStore(c, nil, zap.NewNop(), func() time.Time { return now })
	conf, err := s.Clients("felix.example:9092")
	check(t, err)
	ca, err := os.ReadFile(CAFile(c.DevDir()))
	check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	for _, after := range []time.Duration{340 * day, 800 * day, day} { // at the end, the clock is corrected
		now = start.Add(after)
		expectTexts(t, slices.Concat(s.Findings()))
		pair, err := conf.GetCertificate(nil)
		check(t, err)
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "felix.example", CurrentTime: now.Add(100 * day)})
		check(t, err)
	}

	check(t, os.Remove(CAFile(c.DevDir())))
	now = start.Add(350 * day)
	expectTexts(t, slices.Concat(s.Findings()), "server.pem expires on*could not renew")
	if replaced, _ := os.ReadFile(CAFile(c.DevDir())); replaced != nil && !bytes.Equal(replaced, ca) {
		t.Error("the running node has replaced its CA")
	}
}

func TestFindingIsLoggedOnceADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, 0)
		core, logs := observer.New(zap.WarnLevel)
		m.logger, m.Store.now = zap.New(core), time.Now
		m.config.Kafka.Advertise = "10.0.0.33:9092"
		ctx, cancel := context.WithTimeout(t.Context(), day+time.Hour)
		defer cancel()
		m.Monitor(ctx)
		if got := logs.FilterMessage("a certificate needs attention").Len(); got != 2 {
			t.Errorf("got %d warnings in 25 hours, want 2", got)
		}
	})
}
