package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// queueSettings is the felixctl command that shows or changes the settings of the workload's queue.
const queueSettings = "queue set " + topic + " " + group

type cluster struct {
	*harness.Cluster
	t *testing.T
}

func startCluster(ctx context.Context, t *testing.T, nodes int) cluster {
	c, err := harness.StartCluster(ctx, harness.Felix, harness.ClusterOptions{Nodes: nodes})
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	return cluster{c, t}
}

func (c cluster) devFile(name string) string { return filepath.Join(c.DataDir(), "dev", name) }

func (c cluster) nodeDir(n *harness.Node) string { return filepath.Join(c.DataDir(), n.ID) }

func (c cluster) ctl(ctx context.Context, command string) []byte {
	c.t.Helper()
	out, err := run(ctx, "felixctl", append(strings.Fields(command), "--config", c.devFile("felixctl.toml"))...)
	must(c.t, err)
	return out
}

type summary struct {
	ID    string
	Bytes int64 `json:"size_bytes"`
	Added int64 `json:"added_bytes"`
}

func (c cluster) backUp(ctx context.Context, location string) (s summary) {
	must(c.t, json.Unmarshal(c.ctl(ctx, "backup create --json "+location), &s))
	c.t.Logf("backup: %+v", s)
	return s
}

// destroy kills all nodes and takes their data away.
func (c cluster) destroy() {
	must(c.t, c.Each(func(n *harness.Node) error {
		return errors.Join(n.Kill(), os.RemoveAll(c.nodeDir(n)+".old"), os.Rename(c.nodeDir(n), c.nodeDir(n)+".old"))
	}))
}

// restore restores all nodes except skipped, and starts all nodes.
func (c cluster) restore(ctx context.Context, location, id string, skipped *harness.Node) {
	for _, n := range c.Nodes {
		if n != skipped {
			out, err := run(ctx, "felix", "restore", location, "--config", n.Config, "--backup", id, "--name", "test")
			must(c.t, err)
			c.t.Logf("%s", out)
		}
	}
	must(c.t, c.Each(func(n *harness.Node) error { return n.Restart(ctx) }))
}

func TestRestoreDestroyedCluster(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	location, c := startS3(ctx, t), startCluster(ctx, t, 3)
	c.ctl(ctx, fmt.Sprintf("stream create %s --shards %d --consistency quorum", topic, shards))
	c.ctl(ctx, "cache create "+cacheName+" --consistency quorum")
	c.ctl(ctx, queueSettings+" --max-attempts 17")
	c.ctl(ctx, "stream create reminders --consistency quorum")
	c.ctl(ctx, "queue set reminders senders --max-attempts 3")
	c.ctl(ctx, "pub reminders pay --count 3")
	c.ctl(ctx, "queue cancel reminders senders 0:1")
	load := startWorkload(ctx, c)
	beforeFirst := load.advance(ctx)
	first := c.backUp(ctx, location)

	// The second backup starts during a failover.
	beforeSecond := load.advance(ctx)
	must(t, c.Nodes[0].Kill())
	second := c.backUp(ctx, location)
	if second.Added >= second.Bytes {
		t.Errorf("the second backup is not incremental: %+v", second)
	}
	load.stop()
	c.destroy()

	t.Log("restoring the first backup onto four nodes, of which one is left empty")
	larger := startCluster(ctx, t, 4)
	larger.destroy()
	larger.restore(ctx, location, first.ID, larger.Nodes[1])
	check(ctx, larger, beforeFirst)
	jobs := string(larger.ctl(ctx, "queue poll reminders senders --count 3 -o json"))
	if jobs = strings.ReplaceAll(jobs, " ", ""); strings.Contains(jobs, `"offset":1`) || !strings.Contains(jobs, `"offset":2`) {
		t.Errorf("got these jobs after 0:1 was cancelled:\n%s", jobs)
	}
	must(t, larger.Each((*harness.Node).Kill))

	t.Log("restoring the second backup without the first")
	c.ctl(ctx, "backup prune --yes --keep 1 "+location)
	c.ctl(ctx, "backup verify "+location)
	if list := string(c.ctl(ctx, "backup ls "+location)); strings.Contains(list, first.ID) {
		t.Errorf("the first backup was not deleted:\n%s", list)
	}
	c.restore(ctx, location, second.ID, nil)

	t.Log("starting a node of the old cluster")
	survivor := c.Nodes[2]
	dir := c.nodeDir(survivor)
	must(t, errors.Join(survivor.Kill(), os.RemoveAll(dir), os.Rename(dir+".old", dir)))
	if _, err := run(ctx, "felix", "serve", "--config", survivor.Config); !strings.Contains(fmt.Sprint(err), "another cluster") {
		t.Errorf("the old node was not rejected: %v", err)
	}
	check(ctx, c, beforeSecond)
}
