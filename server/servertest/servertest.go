package servertest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/devmode"
	"github.com/felixlog/felix/server/internal/provision"
)

// An Option configures the node that Start creates.
type Option func(*server.Options)

// WithSetting sets one server setting, named by its configuration file key or its environment variable. An empty
// address disables a listener. Settings that control access, such as SASL users, turn development mode off, and the
// node then issues no tokens.
func WithSetting(name, value string) Option {
	return func(o *server.Options) { o.Settings[name] = value }
}

// WithDataDir stores the node's data in dir instead of a new temporary directory.
func WithDataDir(dir string) Option { return func(o *server.Options) { o.DataDir = dir } }

// WithLogger sends the node's log to logger. By default the log is discarded.
func WithLogger(logger *zap.Logger) Option { return func(o *server.Options) { o.Logger = logger } }

// Server is a node owned by a test. Its methods fail the test on error. Methods that stop or start it must not
// run concurrently with other methods.
type Server struct {
	t     testing.TB
	opts  server.Options
	addrs server.Addresses
	node  runningNode // nil while it is stopped

	tierStore objectstore.Store // nil unless it replaces tiered_storage.url
	disk      vfs.Disk
	cores     int // see package cores
}

// runningNode is a *server.Node. A field of that type would make the compiler instantiate all the server's generic
// types again in each package that imports this one, which takes several seconds.
type runningNode interface {
	Close(context.Context) error
	Abort()
}

// Start starts a node and returns when it is ready for clients. The node is stopped when the test ends.
func Start(t testing.TB, options ...Option) *Server {
	t.Helper()
	s := &Server{t: t, opts: server.Options{DataDir: t.TempDir()}}
	var err error
	s.opts.Settings, err = provision.FreeListeners(t.Context())
	s.check(err)
	s.Configure(options...)
	s.Restart()
	t.Cleanup(s.Stop)
	return s
}

// setListeners sets the addresses for the next start.
func (s *Server) setListeners(a server.Addresses) {
	m := s.opts.Settings
	m["kafka.listen"], m["quic_bind"], m["api_bind"], m["metrics_bind"] = a.Kafka, a.Native, a.API, a.Metrics
	m["schema_registry.listen"], m["http.listen"] = a.SchemaRegistry, a.HTTP
}

// Stop shuts the node down gracefully and keeps its data. It does nothing if the node is already stopped.
func (s *Server) Stop() {
	s.t.Helper()
	if s.node == nil {
		return
	}
	if err := s.node.Close(context.Background()); err != nil {
		s.t.Errorf("servertest: stop: %v", err)
	}
	s.node = nil
}

// Restart stops the node if it is running, and starts it again with the same data on the same ports.
func (s *Server) Restart() {
	s.t.Helper()
	s.Stop()
	s.check(s.start(memnet.Context(s.t)))
}

// Kill stops the node as a crash would; see [server.Node.Abort]. It does nothing if the node is already stopped.
func (s *Server) Kill() {
	if s.node != nil {
		s.node.Abort()
		s.node = nil
	}
}

// Wipe kills the node and deletes its data directory.
func (s *Server) Wipe() {
	s.t.Helper()
	s.Kill()
	s.check(os.RemoveAll(s.DataDir()))
}

// Configure applies options, which take effect at the node's next start.
func (s *Server) Configure(options ...Option) {
	for _, option := range options {
		option(&s.opts)
	}
}

// SetTierStore replaces the node's object store for tiered storage, from its next start. It is for Felix's own tests.
// Other tests set tiered_storage.url to a directory.
func (s *Server) SetTierStore(store objectstore.Store) { s.tierStore = store }

// SetDisk replaces the file system of the node's logs, from its next start. It is for Felix's own tests.
func (s *Server) SetDisk(v vfs.Disk) { s.disk = v }

// ID returns the node's ID.
func (s *Server) ID() string {
	return cmp.Or(s.opts.Settings["FELIX_NODE_ID"], s.opts.Settings["node_id"], "node-1")
}

// Addrs returns the node's listen addresses.
func (s *Server) Addrs() server.Addresses { return s.addrs }

// DataDir returns the node's data directory.
func (s *Server) DataDir() string { return s.opts.DataDir }

// CAFile returns the path of the CA certificate that signed the node's generated TLS certificate.
func (s *Server) CAFile() string { return certs.CAFile(s.files().Dir) }

// FelixctlConfig returns the path of a file for felixctl --config that holds the node's addresses and credentials.
func (s *Server) FelixctlConfig() string { return s.localFiles().FelixctlConfig() }

// Token returns a token for the native protocol with full access to the tenant "default".
func (s *Server) Token() string { return s.readToken(s.files().Token()) }

// APIToken returns a bearer token for the control-plane API.
func (s *Server) APIToken() string { return s.readToken(s.files().APIToken()) }

// ClientConfig returns a configuration for [client.Connect].
func (s *Server) ClientConfig() client.Config {
	return client.Config{Addrs: []string{s.addrs.Native}, CAFile: s.CAFile(), Token: client.TokenFile(s.files().Token())}
}

// AdminConfig returns a configuration for [client.NewAdmin].
func (s *Server) AdminConfig() client.AdminConfig {
	return client.AdminConfig{
		URLs: []string{"http://" + s.addrs.API}, Token: client.TokenFile(s.files().APIToken()), HTTPClient: httpClient(s.t),
	}
}

// CreateStream creates a durable stream with the given Kafka topic name. With three replicas, it has Quorum
// consistency.
func (s *Server) CreateStream(name string, shards int) client.Stream {
	s.t.Helper()
	admin, err := client.NewAdmin(s.AdminConfig())
	s.check(err)
	s.check(admin.CreateTopic(s.t.Context(), name, client.TopicOptions{Partitions: shards}))
	return client.Stream{Name: name}
}

// CallAPI sends an authenticated request to the control-plane API and returns the response body. A non-nil body is
// sent as JSON. Any status other than 2xx fails the test.
func (s *Server) CallAPI(method, path string, body any) []byte {
	s.t.Helper()
	var payload bytes.Buffer
	if body != nil {
		s.check(json.NewEncoder(&payload).Encode(body))
	}
	req, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.addrs.API+path, &payload)
	s.check(err)
	req.Header = http.Header{"Authorization": {"Bearer " + s.APIToken()}, "Content-Type": {"application/json"}}
	resp, err := httpClient(s.t).Do(req)
	s.check(err)
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(resp.Body)
	s.check(err)
	if resp.StatusCode/100 != 2 {
		s.t.Fatalf("servertest: %s %s: %s: %s", method, path, resp.Status, data)
	}
	return data
}

// httpClient returns a client that keeps no idle connection, which would show up in a goroutine leak check.
func httpClient(t testing.TB) *http.Client {
	dialer := network.DialerOr(memnet.Context(t), &net.Dialer{})
	return &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
}

func (s *Server) files() devmode.Files {
	return devmode.Files{Dir: cmp.Or(s.opts.Settings["development_dir"], s.localFiles().Dir)}
}

func (s *Server) localFiles() devmode.Files {
	return devmode.Files{Dir: filepath.Join(s.DataDir(), "dev")}
}

func (s *Server) readToken(path string) string {
	data, err := os.ReadFile(path)
	s.check(err)
	return strings.TrimSpace(string(data))
}

func (s *Server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("servertest: %v", err)
	}
}
