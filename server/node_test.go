package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/ports"
)

// testTimeout limits every wait in a test. It expires only if something hangs.
const testTimeout = time.Minute

// loadTestConfig returns a configuration with free ports and its data in dir.
func loadTestConfig(t testing.TB, dir string, environ ...string) *config.Loaded {
	t.Helper()
	l, err := config.Load(config.Sources{
		ReadFile: noFile, Environ: environ,
		Flags: map[string]string{
			"data-dir": dir, "kafka-listen": "127.0.0.1:0", "native-listen": "127.0.0.1:0", "api-listen": "127.0.0.1:0",
			"metrics-listen": "127.0.0.1:0",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	// A development node of the person who runs the tests may have the default ports.
	for key, addr := range map[string]*string{
		"http.listen": &l.Config.HTTPListen, "schema_registry.listen": &l.Config.SchemaRegistryListen,
	} {
		if *addr != "" && strings.HasSuffix(l.Origins[key], " mode") {
			*addr = "127.0.0.1:0"
		}
	}
	return l
}

// startTestNode starts a node with the given NAME=value settings and closes it when the test ends.
func startTestNode(t *testing.T, dir string, environ ...string) *Node {
	t.Helper()
	n, err := openNode(memnet.Context(t), loadTestConfig(t, dir, environ...).Config,
		nodeOptions{Logger: zap.NewNop(), StartTime: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(context.WithoutCancel(t.Context())); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return n
}

func newKafkaClient(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	if n := memnet.Of(t); n != nil {
		opts = append(opts, kgo.Dialer(n.DialContext))
	}
	c, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(addr), kgo.AllowAutoTopicCreation(),
		kgo.ProducerLinger(0),
	}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// produce writes n records "0", "1", ... and waits for all acknowledgements.
func produce(t *testing.T, c *kgo.Client, topic string, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for i := range n {
		if err := c.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: fmt.Append(nil, i)}).FirstErr(); err != nil {
			t.Fatalf("produce %d: %v", i, err)
		}
	}
}

// consume reads n records from the start of partition 0.
func consume(t *testing.T, addr, topic string, n int, opts ...kgo.Opt) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	c := newKafkaClient(t, addr, append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))...)
	defer c.Close() // callers poll, and a full node accepts few connections
	var got []string
	for len(got) < n {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d records: %v", len(got), err)
		}
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	return got
}

func TestRecordsSurviveRestarts(t *testing.T) {
	dir := t.TempDir()
	const each = 20
	for round := range 3 {
		n := startTestNode(t, dir)
		produce(t, newKafkaClient(t, n.Addrs().Kafka), "survives", each)
		got := consume(t, n.Addrs().Kafka, "survives", each*(round+1))
		for i, v := range got {
			if v != fmt.Sprint(i%each) {
				t.Fatalf("round %d: record %d is %q", round, i, v)
			}
		}
		if err := n.Close(t.Context()); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if err := n.Close(t.Context()); err != nil {
			t.Fatalf("round %d: second close: %v", round, err)
		}
	}
}

func TestDirectoryInUse(t *testing.T) {
	dir := t.TempDir()
	startTestNode(t, dir)
	_, err := openNode(t.Context(), loadTestConfig(t, dir).Config, nodeOptions{Logger: zap.NewNop()})
	if err == nil || !strings.Contains(err.Error(), "in use by another process") {
		t.Errorf("got %v, want a lock error", err)
	}
}

func TestPortInUse(t *testing.T) {
	n := startTestNode(t, t.TempDir())
	for _, flag := range []string{"kafka-listen", "metrics-listen"} {
		l := loadTestConfig(t, t.TempDir())
		if flag == "kafka-listen" {
			l.Config.Kafka.Listen = n.Addrs().Kafka
		} else {
			l.Config.MetricsListen = n.Addrs().Metrics
		}
		if _, err := openNode(t.Context(), l.Config, nodeOptions{Logger: zap.NewNop()}); err == nil ||
			!strings.Contains(err.Error(), "address already in use") {
			t.Errorf("%s: got %v, want an address-in-use error", flag, err)
		}
		// The failed startup must have released its resources.
		l.Config.Kafka.Listen, l.Config.MetricsListen = "127.0.0.1:0", "127.0.0.1:0"
		again, err := openNode(t.Context(), l.Config, nodeOptions{Logger: zap.NewNop()})
		if err != nil {
			t.Fatalf("%s: start after a failed start: %v", flag, err)
		}
		if err := again.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

func TestNativeTCPPortInUse(t *testing.T) {
	other := startTestNode(t, t.TempDir())
	l := loadTestConfig(t, t.TempDir())
	l.Config.NativeListen = other.Addrs().Metrics
	_, err := openNode(t.Context(), l.Config, nodeOptions{Logger: zap.NewNop()})
	if err == nil || !strings.Contains(err.Error(), "set native_tcp to false") {
		t.Errorf("got %v, want an error that names the setting", err)
	}
}

func TestCancelledStart(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("stopped"))
	if n, err := openNode(ctx, loadTestConfig(t, t.TempDir()).Config, nodeOptions{Logger: zap.NewNop()}); err == nil {
		t.Error("startup succeeded with a canceled context")
		if err := n.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

func TestSASLOverTLS(t *testing.T) {
	dir := t.TempDir()
	n := startTestNode(t, dir, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret,other:word")
	ca, err := os.ReadFile(filepath.Join(dir, "dev", "ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	as := func(user, password string) []kgo.Opt {
		return []kgo.Opt{
			kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
			kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()), kgo.RetryTimeout(testTimeout),
		}
	}
	produce(t, newKafkaClient(t, n.Addrs().Kafka, as("acme", "secret")...), "private", 3)
	if got := consume(t, n.Addrs().Kafka, "private", 3, as("acme", "secret")...); len(got) != 3 {
		t.Errorf("got %q", got)
	}

	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	topics, err := kadm.NewClient(newKafkaClient(t, n.Addrs().Kafka, as("other", "word")...)).ListTopics(ctx)
	if err != nil || len(topics) != 0 {
		t.Errorf("another tenant sees %v, %v", topics.Names(), err)
	}
	if err := newKafkaClient(t, n.Addrs().Kafka, as("acme", "word")...).Ping(ctx); !errors.Is(err,
		kerr.SaslAuthenticationFailed) {
		t.Errorf("got %v for a wrong password, want %v", err, kerr.SaslAuthenticationFailed)
	}
	anonymous := newKafkaClient(t, n.Addrs().Kafka, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
		kgo.RetryTimeout(testTimeout/10))
	if topics, err := kadm.NewClient(anonymous).ListTopics(ctx); err == nil {
		t.Errorf("an unauthenticated connection sees %v", topics.Names())
	}
}

// A wrong certificate path fails startup before the data directory is created.
func TestBadCertificateLeavesNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	c := loadTestConfig(t, dir, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret", "FELIX_TLS_CERT=/none.pem",
		"FELIX_TLS_KEY=/none.key").Config
	if _, err := openNode(t.Context(), c, nodeOptions{Logger: zap.NewNop()}); err == nil ||
		!strings.Contains(err.Error(), "tls.cert") {
		t.Errorf("got %v, want a tls.cert error", err)
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the data directory was created: %v", err)
	}
}

// Only the node's user can read records and metadata, regardless of the parent directory's mode.
func TestDataFilesArePrivate(t *testing.T) {
	dir := t.TempDir()
	n := startTestNode(t, dir, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret") // with a generated certificate
	if _, err := os.Stat(filepath.Join(dir, "dev", "server.key")); err != nil {
		t.Error(err)
	}
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	stopped, segment := stoppedDataDir(t)
	if _, err := os.Stat(segment); err != nil {
		t.Error(err)
	}
	for _, root := range []string{dir, stopped} {
		err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
			if err != nil || path == root {
				return err
			}
			info, err := d.Info()
			if err == nil && info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has mode %v", path, info.Mode())
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestListenOnIPv4WildcardExcludesIPv6(t *testing.T) {
	ln, err := ports.Listen(t.Context(), "0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if host, _, err := net.SplitHostPort(ln.Addr().String()); err != nil || host != "0.0.0.0" {
		t.Errorf("got %s, %v, want 0.0.0.0", ln.Addr(), err)
	}
}

// noFile is a config.Sources.ReadFile for which no file exists.
func noFile(string) ([]byte, error) { return nil, fs.ErrNotExist }
