package supervisor

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// node is a child process. Its JSON form is an entry of the cluster's ready file.
type node struct {
	ID      string `json:"id"`
	PID     int    `json:"pid"`
	Config  string `json:"config"`
	Kafka   string `json:"kafka"`
	Native  string `json:"native"`
	API     string `json:"api"`
	Metrics string `json:"metrics"`

	SchemaRegistry string `json:"schema_registry,omitempty"`
	HTTP           string `json:"http,omitempty"`

	logFile, readyFile string
	cmd                *exec.Cmd
}

func (n *node) start(ctx context.Context, opts *Options) error {
	if err := os.RemoveAll(n.readyFile); err != nil {
		return err
	}
	log, err := os.OpenFile(n.logFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	n.cmd = exec.CommandContext(ctx, opts.Executable, "serve", "--config", n.Config, "--ready-file", n.readyFile)
	n.cmd.Env, n.cmd.Stdout, n.cmd.Stderr, n.cmd.SysProcAttr = opts.Environ, log, log, processAttributes()
	if err := n.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", n.ID, err)
	}
	n.PID = n.cmd.Process.Pid
	return nil
}

// readAddresses reads the node's ready file, and reports whether it exists yet.
func (n *node) readAddresses() bool {
	text, err := os.ReadFile(n.readyFile)
	return err == nil && json.Unmarshal(text, n) == nil
}

// exitError describes the failure of a process that has exited.
func (n *node) exitError() error {
	text, _ := os.ReadFile(n.logFile) // only adds detail
	log := strings.TrimSpace(string(text))
	lastLine := log[strings.LastIndexByte(log, '\n')+1:]
	return fmt.Errorf("%s exited (%s); %s ends with:\n  %s", n.ID, n.cmd.ProcessState, n.logFile, lastLine)
}
