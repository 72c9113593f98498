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
	Null  Kind = "null"
	// Baselines for the native protocol benchmarks.
	Relay    Kind = "relay"
	NATS     Kind = "nats"
	NATSTLS  Kind = "nats-tls"
	Redis    Kind = "redis"
	RedisTLS Kind = "redis-tls"
)

// Config configures one server process.
type Config struct {
	Kind    Kind
	DataDir string // created if missing; optional for Null
	Fsync   string // Felix only: none, periodic (default) or on_commit
	NoFile  int    // open file limit; 0 inherits the caller's
	Env     []string
	Args    []string // extra command-line arguments
	// Partitions is the number of partitions per topic that the null server reports.
	Partitions int
	// JetStreamName enables JetStream and names the NATS server.
	JetStreamName string
	// RoutePorts holds the route ports of a NATS cluster, starting with this server's.
	RoutePorts []int
}

// Installation holds the paths of the server programs.
type Installation struct {
	FelixBinary string // bin/felix
	KafkaLibs   string // directory of Kafka's jars
	Self        string // this executable, which also runs the null server and the relay
	NATSBinary  string
	TLS         TLSDir // for the relay and NATS
	LogDir      string // directory for server logs
}

// Server is a running server.
type Server struct {
	Kind    Kind
	Addr    string // Kafka listener
	Metrics string // metrics and profiles of Felix and the relay; empty for the others
	Native  string // native protocol address, if enabled
	API     string // Felix's REST API address, if enabled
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
		err = fmt.Errorf("%s did not start: %w; its output is in %s", cfg.Kind, err, s.LogPath)
		_ = s.Kill()
		return nil, err
	}
	return s, nil
}

// Launch starts the process and does not wait for it to serve.
func (in *Installation) Launch(ctx context.Context, cfg Config) (*Server, error) {
	port, err := harness.FreePort()
	if err != nil {
		return nil, err
	}
	if cfg.DataDir != "" {
		if err := os.MkdirAll(cfg.DataDir, 0o755); err != nil {
			return nil, err
		}
	}
	s := &Server{
		Kind: cfg.Kind, Addr: net.JoinHostPort("127.0.0.1", strconv.Itoa(port)), DataDir: cfg.DataDir,
	}
	var argv []string
	switch cfg.Kind {
	case Kafka:
		argv, err = in.kafkaArgs(ctx, cfg, port)
	case Felix:
		argv, err = in.felixArgs(cfg, s)
		cfg.Env = append(slices.Clip(cfg.Env), "FELIX_DURABLE_FSYNC_MODE="+cmp.Or(cfg.Fsync, "periodic"),
			"FELIX_DURABLE_RETENTION_INTERVAL_SECONDS=5") // the same interval as Kafka
	case Relay:
		argv = append(in.relayArgs(cfg), cfg.Args...)
	case NATS, NATSTLS:
		argv, err = in.natsArgs(cfg, s)
	case Redis, RedisTLS:
		argv = in.redisArgs(cfg, port)
	case Null:
		argv = append([]string{
			in.Self, "null", "-listen", s.Addr, "-partitions",
			strconv.Itoa(max(cfg.Partitions, 1)),
		}, cfg.Args...)
	default:
		err = fmt.Errorf("unknown server %q", cfg.Kind)
	}
	if err != nil {
		return nil, err
	}
	if cfg.NoFile > 0 {
		argv = append([]string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, cfg.NoFile), "sh"}, argv...)
	}
	if err := os.MkdirAll(in.LogDir, 0o755); err != nil {
		return nil, err
	}
	s.Process, err = harness.Command{
		Argv: argv, Env: cfg.Env, NewSession: true,
		LogPath:      filepath.Join(in.LogDir, fmt.Sprintf("%s-%d.log", cfg.Kind, time.Now().UnixNano())),
		PollInterval: 250 * time.Microsecond, // the resolution of StartupTime
	}.Start()
	if err != nil {
		return nil, err
	}
	return s, nil
}

// felixArgs returns Felix's command line. The native and API listeners are disabled unless cfg.Args enables them.
func (in *Installation) felixArgs(cfg Config, s *Server) ([]string, error) {
	if _, err := os.Stat(in.FelixBinary); err != nil {
		return nil, fmt.Errorf("no Felix binary (run make build): %w", err)
	}
	listeners := map[string]string{"kafka": s.Addr, "metrics": "127.0.0.1:0", "native": "", "api": ""}
	ready := readyFile(cfg.DataDir)
	return append(harness.FelixArgv(in.FelixBinary, cfg.DataDir, ready, listeners), cfg.Args...), os.RemoveAll(ready)
}

func readyFile(dataDir string) string { return filepath.Clean(dataDir) + ".ready.json" }

// WaitReady waits until the server responds, then records its start-up time and listener addresses.
func (s *Server) WaitReady(ctx context.Context) error {
	err := s.Process.WaitReady(ctx, func() bool { return s.probe(ctx) == nil })
	s.StartupTime = time.Since(s.StartedAt)
	if err != nil || s.Kind != Felix && s.Kind != Relay {
		return err
	}
	return s.Process.WaitReady(ctx, func() bool {
		addrs := harness.ReadReadyFile(readyFile(s.DataDir))
		s.Metrics, s.Native, s.API = addrs["metrics"], addrs["native"], addrs["api"]
		return addrs != nil
	})
}

// probe returns nil if the server is ready. A Kafka listener must list a broker in its Metadata response.
func (s *Server) probe(ctx context.Context) error {
	if slices.Contains([]Kind{Relay, NATS, NATSTLS, Redis, RedisTLS}, s.Kind) {
		return s.probeBaseline(ctx)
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

// Stop shuts the server down gracefully and waits for it to exit.
func (s *Server) Stop() error {
	_, err := s.Process.Stop()
	return err
}

func (in *Installation) relayArgs(cfg Config) []string {
	return []string{
		in.Self, "relay", "-listen", "127.0.0.1:0", "-cert", in.TLS.Cert(), "-key", in.TLS.Key(), "-ready-file",
		readyFile(cfg.DataDir),
		"-metrics", "127.0.0.1:0",
	}
}

// probeBaseline returns nil if the relay, NATS or Redis server is ready.
func (s *Server) probeBaseline(ctx context.Context) error {
	if s.Kind == Relay {
		_, err := os.Stat(readyFile(s.DataDir))
		return err
	}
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
