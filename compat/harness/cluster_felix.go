package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
)

// clusterReadyFile is the ready file of `felix cluster`.
type clusterReadyFile struct {
	Nodes []struct {
		ID                                  any
		PID                                 int
		Config, Kafka, Native, API, Metrics string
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
			addrs: map[string]string{"kafka": r.Kafka, "native": r.Native, "api": r.API, "metrics": r.Metrics},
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
