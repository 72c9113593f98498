package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	kafkaPort   = ":9092"
	nativePort  = ":5000"
	peerPort    = ":5001"
	apiPort     = ":8443"
	metricsPort = ":8080"

	volumeBytes = 2 << 30
	nodeExpiry  = 2 * time.Second
)

// node is a server on its own host. Its methods must not be called concurrently.
type node struct {
	host
	dir            string // of the run
	binary         string // used by the next start
	controllerOnly bool
	process        *harness.Process // nil while the node is stopped
	verifyOnStart  bool             // the next start verifies all segments
}

func (n *node) path(suffix string) string { return filepath.Join(n.dir, n.name+suffix) }
func (n *node) volume() string            { return n.path("") }
func (n *node) dataDir() string           { return filepath.Join(n.volume(), "data") }

// upgraded reports whether the node uses the binary under test.
func (n *node) upgraded() bool { return n.binary == campaign.FelixBinary() }

// create sets up the node's host and volume.
func (n *node) create() error {
	return errors.Join(n.host.create(), os.Mkdir(n.volume(), 0o700), n.mount(0, volumeBytes))
}

// configure writes the node's configuration file. A sole controller runs standalone.
func (n *node) configure(controllers []*node, fsyncMode string) error {
	settings := map[string]any{
		"node_id": n.name, "data_dir": n.dataDir(), "development_dir": filepath.Join(n.dir, "dev"),
		"quic_bind": n.ip + nativePort, "api_bind": n.ip + apiPort, "metrics_bind": n.ip + metricsPort,
		"group_max_attempts": maxAttempts, "node_expiry_timeout_ms": nodeExpiry.Milliseconds(),
		"kafka":   map[string]any{"listen": n.ip + kafkaPort},
		"storage": map[string]any{"retention_interval_seconds": 1, "preallocate": false, "fsync_mode": fsyncMode},
	}
	if len(controllers) > 1 {
		var entries []string
		for _, c := range controllers {
			entries = append(entries, c.name+"@"+c.ip+peerPort)
		}
		certs := filepath.Join(n.dir, "certs", n.name)
		settings["controllers"], settings["peer_bind"] = entries, n.ip+peerPort
		if n.upgraded() {
			settings["shard_rebalance_after_ms"] = nodeExpiry.Milliseconds()
		}
		settings["peer_tls"] = map[string]any{
			"cert": certs + "/peer.pem", "key": certs + "/peer.key", "ca": certs + "/peer-ca.pem",
		}
	}
	if n.controllerOnly {
		settings["roles"], settings["quic_bind"], settings["kafka"] = "controller", "", map[string]any{"listen": ""}
	} else if !slices.Contains(controllers, n) {
		settings["roles"] = "broker"
	}
	config, err := json.MarshalIndent(settings, "", "  ") // JSON is valid YAML
	return errors.Join(err, os.WriteFile(n.path(".yaml"), config, 0o600))
}

// mount creates the volume, or resizes it if flags has MS_REMOUNT.
func (n *node) mount(flags uintptr, bytes int64) error {
	return syscall.Mount("tmpfs", n.volume(), "tmpfs", flags, fmt.Sprint("size=", bytes))
}

// start launches the server and does not wait for it to become ready.
func (n *node) start() (err error) {
	n.process, err = harness.Command{
		Argv:    append(strings.Fields(n.enter()), n.binary, "serve", "--config", n.path(".yaml")),
		Env:     []string{"FELIX_ALLOW_INSECURE=true", fmt.Sprint("FELIX_DURABLE_VERIFY_ALL_ON_OPEN=", n.verifyOnStart)},
		LogPath: n.path(".log"), NewSession: true,
	}.Start()
	n.verifyOnStart = false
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
