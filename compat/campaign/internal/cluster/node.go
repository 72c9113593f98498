package cluster

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

const (
	kafkaPort   = ":9092"
	saslPort    = ":9093"
	nativePort  = ":5000"
	peerPort    = ":5001"
	apiPort     = ":8443"
	tenantPath  = "/v1/tenants/default"
	metricsPort = ":8080"
	schemaPort  = ":8081"
	httpPort    = ":8082"

	nodeExpiry = 2 * time.Second
)

// node is a server on its own host. Its methods must not be called concurrently.
type node struct {
	host
	dir     string           // of the run
	binary  string           // used by the next start
	process *harness.Process // nil while the node is stopped
	env     []string         // settings for every start
	nextEnv []string         // settings for the next start only
	etc     string           // in production, the directory with felix.yml and the certificates
	volume  volume
	clock   wallClock
}

func (n *node) path(suffix string) string { return filepath.Join(n.dir, n.name+suffix) }
func (n *node) dataDir() string           { return filepath.Join(n.path(""), "data") }

// zone differs for every node, so it does not restrict placement.
func (n *node) zone() string { return "zone-of-" + n.name }

// create sets up the node's host, volume and clock.
func (n *node) create() error {
	n.volume.mountPoint, n.clock.path = n.path(""), n.path(".clock")
	return errors.Join(n.host.create(), n.volume.create(), n.clock.set(0), n.reboot())
}

// reboot gives the next start a new boot ID.
func (n *node) reboot() error { return os.WriteFile(n.path(".boot"), []byte(rand.Text()+"\n"), 0o600) }

// configure writes the node's configuration file. A sole controller runs standalone.
func (n *node) configure(controllers []*node, fsyncMode string) error {
	settings := map[string]any{
		"node_id": n.name, "zone": n.zone(), "data_dir": n.dataDir(), "development_dir": filepath.Join(n.dir, "dev"),
		"quic_bind": n.ip + nativePort, "api_bind": n.ip + apiPort, "metrics_bind": n.ip + metricsPort,
		"group_max_attempts": maxAttempts, "node_expiry_timeout_ms": nodeExpiry.Milliseconds(),
		"kafka":           map[string]any{"listen": n.ip + kafkaPort, "listeners": "SASL_PLAINTEXT://" + n.ip + saslPort},
		"schema_registry": map[string]any{"listen": n.ip + schemaPort},
		"http":            map[string]any{"listen": n.ip + httpPort},
		"storage":         map[string]any{"retention_interval_seconds": 1, "preallocate": false, "fsync_mode": fsyncMode},
	}
	if len(controllers) > 1 {
		var entries []string
		for _, c := range controllers {
			entries = append(entries, c.name+"@"+c.ip+peerPort)
		}
		certs := filepath.Join(n.dir, "certs", n.name)
		settings["controllers"], settings["peer_bind"] = entries, n.ip+peerPort
		settings["shard_rebalance_after_ms"] = nodeExpiry.Milliseconds()
		settings["peer_tls"] = map[string]any{
			"cert": certs + "/peer.pem", "key": certs + "/peer.key", "ca": certs + "/peer-ca.pem",
		}
	}
	if !slices.Contains(controllers, n) {
		settings["roles"] = "broker"
	}
	config, err := json.MarshalIndent(settings, "", "  ") // JSON is valid YAML
	return errors.Join(err, os.WriteFile(n.path(".yaml"), config, 0o600))
}

// start launches the server and does not wait for it to become ready.
func (n *node) start() (err error) {
	// The boot ID is replaced in a mount namespace of the node's own. That namespace follows the campaign's, or it would
	// keep the other nodes' volumes mounted.
	const script = `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`
	config, env := n.path(".yaml"), []string{"FELIX_ALLOW_INSECURE=true", clockFileEnv + "=" + n.clock.path}
	if n.etc != "" {
		config, env = filepath.Join(n.etc, configFile), nil
	}
	n.process, err = harness.Command{
		Argv: append(strings.Fields(n.enter()+"unshare --mount --propagation slave sh -c"), script, n.path(".boot"),
			n.binary, "serve", "--config", config),
		Env:     slices.Concat(env, n.env, n.nextEnv),
		LogPath: n.path(".log"), NewSession: true,
	}.Start()
	n.nextEnv = nil
	return err
}

func (n *node) signal(sig syscall.Signal) error { return syscall.Kill(n.process.PID(), sig) }

// kill sends SIGKILL. It returns an error if the server had crashed.
func (n *node) kill() error {
	p := n.process
	n.process = nil
	return errors.Join(p.CheckAlive(), p.Kill())
}

// terminate sends SIGTERM and requires a clean exit.
func (n *node) terminate() error {
	p := n.process
	n.process = nil
	code, err := p.Stop()
	if err == nil && code != 0 {
		err = fmt.Errorf("%s exited with code %d:\n%s", n.name, code, p.LogTail())
	}
	return err
}
