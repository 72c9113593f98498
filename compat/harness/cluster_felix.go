package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
)

// clusterReadyFile is the ready file of `felix cluster`.
type clusterReadyFile struct {
	Nodes []struct {
		ID                                        any
		PID                                       int
		Config, Kafka, Native, API, Metrics, HTTP string
		SchemaRegistry                            string `json:"schema_registry"`
	}
}

// starting keeps parallel tests from choosing the same free port before either has bound it.
var starting sync.Mutex

// startFelix runs `felix cluster`. A node that is restarted later runs as `felix serve`, a child of this process.
func (c *Cluster) startFelix(ctx context.Context) (err error) {
	starting.Lock()
	defer starting.Unlock()
	bin := c.o.FelixBinary
	if bin == "" {
		if bin, err = FelixBinary(); err != nil {
			return err
		}
	}
	readyFile := filepath.Join(c.dir, "ready.json")
	if err := os.RemoveAll(readyFile); err != nil {
		return err
	}
	command := Command{
		Argv: []string{
			bin, "cluster", "--nodes", strconv.Itoa(c.o.Nodes), "--data-dir", c.DataDir(), "--free-ports",
			"--ready-file", readyFile,
		},
		Env: c.o.FelixEnv, LogPath: filepath.Join(c.dir, "cluster.log"), NewSession: c.o.NewSession,
	}
	if c.supervisor, err = command.Start(); err != nil {
		return err
	}
	var ready clusterReadyFile
	err = c.supervisor.WaitReady(ctx, func() bool {
		b, err := os.ReadFile(readyFile)
		return err == nil && json.Unmarshal(b, &ready) == nil
	})
	if err != nil {
		return err
	}
	for _, r := range ready.Nodes {
		n := &Node{
			ID: fmt.Sprint(r.ID), Config: r.Config, command: command,
			addrs: map[string]string{
				"kafka": r.Kafka, "native": r.Native, "api": r.API, "metrics": r.Metrics, "schema-registry": r.SchemaRegistry,
				"http": r.HTTP,
			},
		}
		n.readyFile = filepath.Join(c.dir, n.ID+".ready.json")
		n.command.Argv = []string{bin, "serve", "--config", n.Config, "--ready-file", n.readyFile}
		n.command.LogPath = filepath.Join(c.dir, n.ID+".log")
		if n.proc, err = command.adopt(r.PID); err != nil {
			return err
		}
		c.Nodes = append(c.Nodes, n)
	}
	return nil
}

// AddBrokers adds count nodes without the controller role to a Felix cluster, and waits until they are ready.
func (c *Cluster) AddBrokers(ctx context.Context, count int) error {
	first, certs := c.Nodes[0], filepath.Join(c.DataDir(), "certs")
	bin := first.command.Argv[0]
	for range count {
		number := strconv.Itoa(len(c.Nodes) + 1)
		id := "node-" + number
		// felix init signs with the CA that it finds in the directory. It requires a separate host for each node, and
		// two nodes in its first run. Only the peer certificate is used.
		issue := exec.CommandContext(ctx, bin, "init", "--dir", certs, "unused@127.0.1.1", id+"@127.0.0."+number)
		if out, err := issue.CombinedOutput(); err != nil {
			return fmt.Errorf("felix init: %w: %s", err, out)
		}
		listeners := []string{"kafka", "native", "api", "metrics", "peer", "schema-registry", "http"}
		ports, err := FreePorts(len(listeners))
		if err != nil {
			return err
		}
		n := &Node{
			ID: id, Config: first.Config, command: first.command, addrs: map[string]string{},
			readyFile: filepath.Join(c.dir, id+".ready.json"),
		}
		for i, name := range listeners {
			n.addrs[name] = "127.0.0.1:" + strconv.Itoa(ports[i])
		}
		n.command.LogPath = filepath.Join(c.dir, id+".log")
		n.command.Argv = append(FelixArgv(bin, filepath.Join(c.DataDir(), id), n.readyFile, n.addrs),
			"--config", n.Config, "--node-id", id, "--roles", "broker")
		n.command.Env = append(slices.Clone(c.o.FelixEnv), "FELIX_INTERNAL_TLS_CERT="+filepath.Join(certs, id, "peer.pem"),
			"FELIX_INTERNAL_TLS_KEY="+filepath.Join(certs, id, "peer.key"))
		c.Nodes = append(c.Nodes, n)
		if err := n.Restart(ctx); err != nil {
			return err
		}
	}
	return nil
}
