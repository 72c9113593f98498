package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Kind identifies a server implementation. Tests use it where Felix deliberately differs from Kafka.
type Kind string

// Server implementations.
const (
	Felix Kind = "felix"
	Kafka Kind = "kafka"
)

// Security is the encryption and authentication mode of a Kafka listener.
type Security int

// Security modes.
const (
	Plaintext Security = iota // no TLS, anonymous user
	SASL                      // SASL/PLAIN with Options.Users, no TLS
	TLS                       // TLS, anonymous user
	// Development is Felix's development mode. Kafka clients use plaintext, and the server writes token, api-token,
	// ca.pem and signing-key.pem to the dev directory under DataDir.
	Development
)

// ErrRemote is returned when an operation needs control of a server that the harness did not start.
var ErrRemote = errors.New("harness: operation not supported on a remote server")

// Options configures a Server. The zero value selects anonymous plaintext access on a free loopback port.
type Options struct {
	// Dir holds data and logs. The default is a temporary directory that Stop removes.
	Dir string
	// Security applies to Felix only. Kafka always has plaintext, SASL and TLS listeners; see SecureAddr.
	Security Security
	// Users are the PLAIN credentials: tenant (or Kafka user) to password. Default: acme/acme-secret, beta/beta-secret.
	Users map[string]string
	// FelixEnv holds extra NAME=value settings, and FelixFlags holds extra arguments for `felix serve`.
	FelixEnv, FelixFlags []string
	// FelixMaxDescriptors, if positive, is Felix's RLIMIT_NOFILE.
	FelixMaxDescriptors int
	// KafkaProperties overrides entries of Kafka's server.properties.
	KafkaProperties map[string]string
	// KafkaHost is the IP address of Kafka's listeners. The default is 127.0.0.1.
	KafkaHost string
	// KafkaProxy gives Kafka the plaintext listener "proxied", which advertises this address instead of its own.
	KafkaProxy string
}

func (o Options) withDefaults() Options {
	if o.Users == nil {
		o.Users = map[string]string{"acme": "acme-secret", "beta": "beta-secret"}
	}
	return o
}

// Server is a server under test. Only Addr and Kind are safe for concurrent use.
type Server interface {
	// Kind reports whether the server is Felix or Kafka.
	Kind() Kind
	// Start starts the server and waits until its Kafka listener is ready.
	Start(ctx context.Context) error
	// Addr returns the Kafka bootstrap address. It is valid after Start and does not change on Restart.
	Addr() string
	// SecureAddr returns the address of a listener with the given security mode. For a mode other than
	// Options.Security, it starts a second Felix server with separate data.
	SecureAddr(ctx context.Context, s Security) (string, error)
	// RootPEM returns the CA certificate that clients of SecureAddr(TLS) must trust.
	RootPEM() []byte
	// Kill sends SIGKILL and waits for the server to exit.
	Kill() error
	// Restart stops the server gracefully if it is running, then starts it with the same data and addresses.
	Restart(ctx context.Context) error
	// Stop shuts down the server and any started by SecureAddr, and removes their temporary directories.
	Stop() error
	// DataDir returns the data directory, or "" for a remote server.
	DataDir() string
	// ListenerAddr returns the address of Felix's "metrics", "native" or "api" listener, or of Kafka's "controller" or
	// "proxied" listener. It returns "" if there is none.
	ListenerAddr(name string) string
	// LogPath returns the path of the server's log file, or "" for a remote server.
	LogPath() string
	// PID returns the process ID, or 0 if the server is stopped or remote.
	PID() int
}

// FromEnv returns the Server selected by the PEER environment variable. It does not start it.
func FromEnv(o Options) (Server, error) {
	switch v := os.Getenv("PEER"); {
	case v == "" || v == string(Felix):
		return NewFelix(o)
	case v == string(Kafka):
		return NewKafka(o)
	case strings.Contains(v, ":"):
		kind := Felix
		if os.Getenv("PEER_KIND") == string(Kafka) {
			kind = Kafka
		}
		return &remote{addr: v, kind: kind}, nil
	default:
		return nil, fmt.Errorf("PEER=%q: want felix, kafka or host:port", v)
	}
}

// ModuleDir returns the compat module's directory, searching upward from the working directory. FELIX_COMPAT_DIR
// overrides it.
func ModuleDir() string {
	if d := os.Getenv("FELIX_COMPAT_DIR"); d != "" {
		return d
	}
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "compat", "go.mod")); err == nil {
			break
		}
	}
	return filepath.Join(dir, "compat")
}

// remote is an already running server that the harness does not control.
type remote struct {
	addr string
	kind Kind
}

func (r *remote) Kind() Kind                  { return r.kind }
func (r *remote) Start(context.Context) error { return nil }
func (r *remote) Addr() string                { return r.addr }
func (r *remote) SecureAddr(_ context.Context, s Security) (string, error) {
	if s == Plaintext {
		return r.addr, nil
	}
	return "", ErrRemote
}
func (r *remote) RootPEM() []byte               { return nil }
func (r *remote) Kill() error                   { return ErrRemote }
func (r *remote) Restart(context.Context) error { return ErrRemote }
func (r *remote) Stop() error                   { return nil }
func (r *remote) DataDir() string               { return "" }
func (r *remote) ListenerAddr(string) string    { return "" }
func (r *remote) LogPath() string               { return "" }
func (r *remote) PID() int                      { return 0 }
