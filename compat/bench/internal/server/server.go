// Package server configures the servers under comparison and launches them through package harness. The caller owns
// their data directories.
package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/harness"
)

// Kind identifies a server implementation.
type Kind string

// Server implementations.
const (
	Kafka Kind = "kafka"
	Felix Kind = "felix"
	Floor Kind = "floor" // see package floor
	// Baselines for the native protocol benchmarks.
	NATS     Kind = "nats"
	NATSTLS  Kind = "nats-tls"
	Redis    Kind = "redis"
	RedisTLS Kind = "redis-tls"

	ElasticMQ Kind = "elasticmq" // the baseline for the SQS API
)

// The SASL/PLAIN credentials for the Kafka listener with TLS. The user is also Felix's tenant.
const (
	User     = "default"
	Password = "benchmark-password"
)

// Config configures one server process.
type Config struct {
	Kind    Kind
	DataDir string // created if missing
	Binary  string // Felix only: overrides Installation.FelixBinary
	Fsync   string // none, periodic (default) or on_commit; only Felix applies it
	TLS     bool   // adds a Kafka listener with TLS and SASL
	Env     []string
	Args    []string // extra command-line arguments
	// DefaultRetention keeps the default interval between retention checks, instead of one second.
	DefaultRetention bool
	// JetStreamName enables JetStream and names the NATS server.
	JetStreamName string
}

// Installation holds the paths of the server programs.
type Installation struct {
	FelixBinary string // bin/felix
	Self        string // this executable, which also runs the clients and the floor server
	CompatDir   string // the repository's compat directory
	TLS         TLSDir
	WorkDir     string // directory for server logs and the NATS server
}

// Server is a running server.
type Server struct {
	Kind    Kind
	Addr    string // Kafka listener
	TLSAddr string // Kafka listener with TLS, if enabled
	Metrics string // metrics and profiles of Felix, profiles of the floor; empty for the others
	Native  string // native protocol address, if enabled
	API     string // Felix's REST API address, if enabled
	HTTP    string // Felix's HTTP API, or the SQS API of ElasticMQ
	Schemas string // Felix's schema registry
	DataDir string
	// StartupTime is the time from launch to the first successful readiness probe.
	StartupTime time.Duration

	*harness.Process
}

// Start launches a server and waits until it is ready.
func (in *Installation) Start(ctx context.Context, cfg Config) (*Server, error) {
	s, err := in.Launch(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := s.WaitReady(ctx); err != nil {
		err = fmt.Errorf("%s did not start: %w", cfg.Kind, err)
		_ = s.Kill()
		return nil, err
	}
	return s, nil
}

// Launch starts the process and does not wait for it to serve.
func (in *Installation) Launch(ctx context.Context, cfg Config) (*Server, error) {
	ports, err := harness.FreePorts(3)
	if err != nil {
		return nil, err
	}
	if cfg.DataDir != "" {
		if err := os.MkdirAll(cfg.DataDir, 0o755); err != nil {
			return nil, err
		}
	}
	s := &Server{Kind: cfg.Kind, Addr: loopback(ports[0]), DataDir: cfg.DataDir}
	if cfg.TLS {
		s.TLSAddr = loopback(ports[1])
	}
	var argv []string
	switch cfg.Kind {
	case Kafka:
		argv, err = in.kafkaArgs(ctx, s, cfg, loopback(ports[2]))
	case Felix:
		argv, err = in.felixArgs(cfg, s)
		cfg.Env = append(in.felixEnv(cfg, s), cfg.Env...)
	case Floor:
		s.Metrics = loopback(ports[2])
		argv = []string{in.Self, "floor", cfg.DataDir, s.Addr, s.Metrics}
	case NATS, NATSTLS:
		argv, err = in.natsArgs(ctx, cfg, s)
	case Redis, RedisTLS:
		argv = in.redisArgs(cfg, ports[0])
	case ElasticMQ:
		argv = in.elasticMQArgs(s)
	default:
		err = fmt.Errorf("unknown server %q", cfg.Kind)
	}
	if err != nil {
		return nil, err
	}
	s.Process, err = harness.Command{
		Argv: argv, Env: cfg.Env, NewSession: true,
		LogPath:      filepath.Join(in.WorkDir, fmt.Sprintf("%s-%d.log", cfg.Kind, time.Now().UnixNano())),
		PollInterval: 250 * time.Microsecond, // the resolution of StartupTime
	}.Start()
	if err != nil {
		return nil, err
	}
	return s, nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// felixArgs returns Felix's command line. The native and API listeners are disabled unless cfg.Args enables them.
func (in *Installation) felixArgs(cfg Config, s *Server) ([]string, error) {
	binary := cmp.Or(cfg.Binary, in.FelixBinary)
	if _, err := os.Stat(binary); err != nil {
		return nil, fmt.Errorf("no Felix binary (run make release): %w", err)
	}
	listeners := map[string]string{"kafka": cmp.Or(s.TLSAddr, s.Addr), "metrics": "127.0.0.1:0", "native": "", "api": ""}
	ready := readyFile(cfg.DataDir)
	return append(harness.FelixArgv(binary, cfg.DataDir, ready, listeners), cfg.Args...), os.RemoveAll(ready)
}

// felixEnv returns Felix's settings. With TLS, the main Kafka listener encrypts and a second one does not.
func (in *Installation) felixEnv(cfg Config, s *Server) []string {
	env := []string{"FELIX_DURABLE_FSYNC_MODE=" + cmp.Or(cfg.Fsync, "periodic")}
	if !cfg.DefaultRetention {
		env = append(env, "FELIX_DURABLE_RETENTION_INTERVAL_SECONDS=5")
	}
	if !cfg.TLS {
		return env
	}
	return append(env, "FELIX_KAFKA_TLS=true", "FELIX_TLS_CERT="+in.TLS.Cert(), "FELIX_TLS_KEY="+in.TLS.Key(),
		"FELIX_KAFKA_LISTENERS=PLAINTEXT://"+s.Addr, "FELIX_KAFKA_ANONYMOUS_TENANT="+User,
		"FELIX_KAFKA_SASL_PLAIN_USERS="+User+":"+Password)
}

func readyFile(dataDir string) string { return filepath.Clean(dataDir) + ".ready.json" }

// WaitReady waits until the server responds, then records its start-up time and listener addresses.
func (s *Server) WaitReady(ctx context.Context) error {
	err := s.Process.WaitReady(ctx, func() bool { return s.probe(ctx) == nil })
	s.StartupTime = time.Since(s.StartedAt)
	if err != nil || s.Kind != Felix {
		return err
	}
	return s.Process.WaitReady(ctx, func() bool {
		addrs := harness.ReadReadyFile(readyFile(s.DataDir))
		s.Metrics, s.Native, s.API, s.HTTP = addrs["metrics"], addrs["native"], addrs["api"], addrs["http"]
		s.Schemas = addrs["schema_registry"]
		return addrs != nil
	})
}

// probe returns nil if the server is ready. A Kafka listener must list a broker in its Metadata response.
func (s *Server) probe(ctx context.Context) error {
	if slices.Contains([]Kind{NATS, NATSTLS, Redis, RedisTLS}, s.Kind) {
		return s.probeBaseline(ctx)
	}
	if s.Kind == ElasticMQ {
		return s.probeElasticMQ(ctx)
	}
	c, err := rawkafka.Dial(s.Addr, time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	m, err := c.Metadata(nil, 5*time.Second)
	if err != nil {
		return err
	}
	if len(m.Brokers) == 0 {
		return errors.New("no brokers yet")
	}
	return nil
}

// probeBaseline returns nil if the NATS or Redis server is ready.
func (s *Server) probeBaseline(ctx context.Context) error {
	var d net.Dialer
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	c, err := d.DialContext(ctx, "tcp", s.Addr)
	if err != nil {
		return err
	}
	if s.Kind == Redis || s.Kind == RedisTLS {
		return c.Close()
	}
	// A NATS server greets each connection with INFO.
	b := make([]byte, 4)
	_ = c.SetReadDeadline(time.Now().Add(time.Second))
	_, err = c.Read(b)
	if err == nil && !strings.HasPrefix("INFO", string(b)) {
		err = fmt.Errorf("unexpected greeting %q", b)
	}
	return errors.Join(err, c.Close())
}
