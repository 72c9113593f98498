package connect

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// Cluster holds the settings shared by the workers of a Connect cluster. Group is also the prefix of the internal
// topic names.
type Cluster struct {
	Addr  string // bootstrap address
	Group string
	// ExactlyOnce makes the sources write in transactions (KIP-618). The file sinks remain at-least-once.
	ExactlyOnce bool
}

// internalTopics maps the names of Connect's internal topics to their default partition counts.
func (c Cluster) internalTopics() map[string]int {
	return map[string]int{c.Group + "-configs": 1, c.Group + "-offsets": 25, c.Group + "-status": 5}
}

// Worker manages a restartable Connect worker process in distributed mode. It is not safe for concurrent use.
type Worker struct {
	cluster Cluster
	dir     string
	runs    int
	port    int // REST port of the current process
	child   *harness.Process
}

// NewWorker returns an unstarted worker that keeps its configuration and logs in dir.
func NewWorker(c Cluster, dir string) *Worker { return &Worker{cluster: c, dir: dir} }

// commonSettings returns the settings shared by standalone and distributed workers: string converters and short
// commit and heartbeat intervals.
func commonSettings(addr string) map[string]string {
	return map[string]string{
		"bootstrap.servers":              addr,
		"key.converter":                  "org.apache.kafka.connect.storage.StringConverter",
		"value.converter":                "org.apache.kafka.connect.storage.StringConverter",
		"offset.flush.interval.ms":       "500",
		"plugin.discovery":               "service_load",
		"reconnect.backoff.max.ms":       "500",
		"consumer.session.timeout.ms":    "6000",
		"consumer.heartbeat.interval.ms": "1000",
	}
}

// distributedSettings returns the worker's configuration. A lost worker's tasks are reassigned after one second
// instead of the default five minutes.
func (w *Worker) distributedSettings() map[string]string {
	settings := commonSettings(w.cluster.Addr)
	maps.Copy(settings, map[string]string{
		"group.id":                          w.cluster.Group,
		"config.storage.topic":              w.cluster.Group + "-configs",
		"offset.storage.topic":              w.cluster.Group + "-offsets",
		"status.storage.topic":              w.cluster.Group + "-status",
		"config.storage.replication.factor": "1",
		"offset.storage.replication.factor": "1",
		"status.storage.replication.factor": "1",
		"exactly.once.source.support":       "disabled",
		"scheduled.rebalance.max.delay.ms":  "1000",
		"session.timeout.ms":                "6000",
		"heartbeat.interval.ms":             "1000",
		"listeners":                         w.URL(),
	})
	if w.cluster.ExactlyOnce {
		settings["exactly.once.source.support"], settings["consumer.isolation.level"] = "enabled", "read_committed"
	}
	return settings
}

// properties formats settings as a Java properties file. It does not escape values.
func properties(settings map[string]string) []byte {
	var out strings.Builder
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&out, "%s=%s\n", name, settings[name])
	}
	return []byte(out.String())
}

// kafkaClasspath returns a class path with Kafka Connect and its file connectors.
func kafkaClasspath() string { return filepath.Join(harness.ModuleDir(), ".cache", "connect", "*") }

// javaCommand returns the command line that runs a Kafka Connect main class.
func javaCommand(classpath, class string, args ...string) []string {
	argv := append([]string{"java"}, driver.JVMFlags()...)
	// Log rebalances with timestamps to help diagnose slow workers.
	argv = append(argv, "-Dorg.slf4j.simpleLogger.showDateTime=true",
		"-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
		"-Dorg.slf4j.simpleLogger.log.org.apache.kafka.connect.runtime.distributed=info")
	argv = append(argv, "-Xmx256m", "-cp", classpath, class)
	return append(argv, args...)
}

// Start starts the worker on a new port without waiting for it to be ready.
func (w *Worker) Start() error {
	port, err := harness.FreePort()
	if err != nil {
		return err
	}
	w.runs, w.port = w.runs+1, port
	file := filepath.Join(w.dir, "worker.properties")
	err = errors.Join(os.MkdirAll(w.dir, 0o755), os.WriteFile(file, properties(w.distributedSettings()), 0o600))
	if err != nil {
		return err
	}
	log := filepath.Join(w.dir, fmt.Sprintf("run-%d.log", w.runs))
	w.child, err = harness.StartProcess(log,
		javaCommand(kafkaClasspath(), "org.apache.kafka.connect.cli.ConnectDistributed", file)...)
	return err
}

// ID returns the worker_id that identifies the current process in connector and task statuses.
func (w *Worker) ID() string { return fmt.Sprintf("127.0.0.1:%d", w.port) }

// URL returns the base URL of the worker's REST API.
func (w *Worker) URL() string { return "http://" + w.ID() }

// AwaitReady waits until the worker's REST API responds.
func (w *Worker) AwaitReady(ctx context.Context) error {
	return w.child.WaitReady(ctx, func() bool {
		res, err := http.Get(w.URL())
		if err != nil {
			return false
		}
		return errors.Join(res.Body.Close()) == nil && res.StatusCode == http.StatusOK
	})
}

// CheckAlive returns an error if the worker exited unexpectedly.
func (w *Worker) CheckAlive() error {
	if w.child == nil {
		return nil
	}
	return w.child.CheckAlive()
}

// Stop shuts the worker down cleanly, so that it commits and leaves the group. It does nothing if the worker is not
// running.
func (w *Worker) Stop() error {
	if w.child == nil {
		return nil
	}
	child := w.child
	w.child = nil
	_, err := child.Stop()
	return err
}

// Kill terminates the worker with SIGKILL.
func (w *Worker) Kill() error {
	if w.child == nil {
		return errors.New("worker is not running")
	}
	child := w.child
	w.child = nil
	return child.Kill()
}
