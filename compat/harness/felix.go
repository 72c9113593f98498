package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// felixServer runs `felix serve`.
type felixServer struct {
	localServer
	bin    string
	addrs  map[string]string         // listener addresses by name, reused on restart
	secure map[Security]*felixServer // extra servers started by SecureAddr
}

// NewFelix returns a Server that runs the Felix binary. It does not start it.
func NewFelix(o Options) (Server, error) { return newFelix(o) }

// FelixBinary returns the path of the felix binary under test.
func FelixBinary() (string, error) {
	bin := cmp.Or(os.Getenv("FELIX_BIN"), filepath.Join(ModuleDir(), "..", "bin", "felix"))
	if _, err := os.Stat(bin); err != nil {
		return "", fmt.Errorf("no Felix binary (run make build or set FELIX_BIN): %w", err)
	}
	return bin, nil
}

func newFelix(o Options) (*felixServer, error) {
	bin, err := FelixBinary()
	if err != nil {
		return nil, err
	}
	f := &felixServer{bin: bin, secure: map[Security]*felixServer{}}
	return f, f.init(Felix, o)
}

// FelixArgv returns a `felix serve` command line. listeners maps listener names, such as "kafka", to addresses. An
// empty address disables the listener.
func FelixArgv(bin, dataDir, readyFile string, listeners map[string]string) []string {
	argv := []string{bin, "serve", "--data-dir", dataDir, "--ready-file", readyFile}
	for name, addr := range listeners {
		argv = append(argv, "--"+name+"-listen", addr)
	}
	return argv
}

// ReadReadyFile returns the listener addresses in a ready file by name, or nil if the file has not been written yet.
func ReadReadyFile(path string) (addrs map[string]string) {
	if b, err := os.ReadFile(path); err != nil || json.Unmarshal(b, &addrs) != nil {
		return nil
	}
	return addrs
}

func (f *felixServer) Addr() string                    { return f.addrs["kafka"] }
func (f *felixServer) ListenerAddr(name string) string { return f.addrs[name] }

func (f *felixServer) Start(ctx context.Context) error {
	readyFile := filepath.Join(f.dir, "ready.json")
	if err := os.RemoveAll(readyFile); err != nil {
		return err
	}
	listeners := map[string]string{"schema-registry": cmp.Or(f.addrs["schema_registry"], "127.0.0.1:0")}
	for _, name := range []string{"kafka", "native", "api", "metrics", "http"} {
		listeners[name] = cmp.Or(f.addrs[name], "127.0.0.1:0")
	}
	if addr := f.addrs["peer"]; addr != "" { // only if FelixFlags enabled it
		listeners["peer"] = addr
	}
	env, err := f.env()
	if err != nil {
		return err
	}
	argv := append(FelixArgv(f.bin, f.DataDir(), readyFile, listeners), f.o.FelixFlags...)
	if limit := f.o.FelixMaxDescriptors; limit > 0 {
		argv = append([]string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, limit), "sh"}, argv...)
	}
	return f.launch(ctx, argv, env, func() bool {
		addrs := ReadReadyFile(readyFile)
		if addrs["kafka"] == "" {
			return false
		}
		f.addrs = addrs
		return true
	})
}

// FastFelixEnv returns settings that keep tests fast: retention and compaction run every second, and groups have no
// initial rebalance delay.
func FastFelixEnv() []string {
	return []string{"FELIX_DURABLE_RETENTION_INTERVAL_SECONDS=1", "FELIX_KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0"}
}

// env returns Felix's settings. Other FELIX_ variables are inherited from the caller.
func (f *felixServer) env() ([]string, error) {
	env := FastFelixEnv()
	switch f.o.Security {
	case Development: // any authentication setting would disable development mode
	case Plaintext:
		env = append(env, "FELIX_KAFKA_TLS=false", "FELIX_KAFKA_ANONYMOUS_TENANT=default",
			"FELIX_KAFKA_ANONYMOUS_CLUSTER_ADMIN=true")
	case SASL:
		users := make([]string, 0, len(f.o.Users))
		for user, password := range f.o.Users {
			users = append(users, user+":"+password)
		}
		slices.Sort(users)
		env = append(env, "FELIX_KAFKA_TLS=false", "FELIX_KAFKA_SASL_PLAIN_USERS="+strings.Join(users, ","))
	case TLS:
		cert, key, err := f.ca.Server().WriteFiles(f.dir, "server")
		if err != nil {
			return nil, err
		}
		env = append(env, "FELIX_KAFKA_TLS=true", "FELIX_TLS_CERT="+cert, "FELIX_TLS_KEY="+key,
			"FELIX_KAFKA_ANONYMOUS_TENANT=default")
	}
	return append(env, f.o.FelixEnv...), nil
}

func (f *felixServer) SecureAddr(ctx context.Context, s Security) (string, error) {
	if s == f.o.Security {
		return f.Addr(), nil
	}
	if p := f.secure[s]; p != nil {
		return p.Addr(), nil
	}
	o := f.o
	o.Dir, o.Security = "", s
	p, err := newFelix(o)
	if err != nil {
		return "", err
	}
	p.ca = f.ca
	if err := p.Start(ctx); err != nil {
		return "", err
	}
	f.secure[s] = p
	return p.Addr(), nil
}

func (f *felixServer) Restart(ctx context.Context) error {
	if err := f.shutdown(); err != nil {
		return err
	}
	return f.Start(ctx)
}

func (f *felixServer) Stop() error {
	err := f.localServer.Stop()
	for s, p := range f.secure {
		err = errors.Join(err, p.Stop())
		delete(f.secure, s)
	}
	return err
}
