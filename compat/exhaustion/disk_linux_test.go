package exhaustion

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/compat/harness"
)

// volumes maps a resource to the tmpfs mount options that make it run out first.
var volumes = map[string]string{"space": "size=24m", "inodes": "size=128m,nr_inodes=90"}

// TestCleanupFreesFullVolume checks that producing resumes after retention or compaction frees space or inodes.
func TestCleanupFreesFullVolume(t *testing.T) {
	for resource, mount := range volumes {
		for config, value := range map[string]string{"retention.ms": "1", "cleanup.policy": "compact"} {
			t.Run(resource+"/"+config, func(t *testing.T) {
				n := startNode(t, mount, harness.Options{})
				n.must(n.create("big", 1, "segment.bytes", "1048576"))
				n.fill("big", 1)
				n.alter("big", config, value)
				for range 100 {
					n.retry(func() error { return n.produce("big", 0) })
				}
				if !bytes.Contains(n.log(), []byte("disk is full")) {
					t.Error("the full disk was not logged")
				}
			})
		}
	}
}

func TestFullVolumeAllowsRestartCommitAndDeletion(t *testing.T) {
	for resource, mount := range volumes {
		for profile, o := range map[string]harness.Options{
			"development": {Security: harness.Development},
			"on_commit":   {FelixEnv: []string{"FELIX_DURABLE_FSYNC_MODE=on_commit"}},
		} {
			t.Run(resource+"/"+profile, func(t *testing.T) {
				n := startNode(t, mount, o)
				n.must(errors.Join(n.create("kept", 1), n.create("big", 1, "segment.bytes", "1048576")))
				n.must(n.produce("kept", 0))
				n.fill("big", 1)
				n.retry(func() error { return n.commit("kept", 1) })
				n.must(n.Kill())
				if resource == "space" {
					n.fillExternally() // leave no free block for startup
				}
				n.restart()
				n.restart() // after a clean stop
				n.verify("big")
				n.verifyCommit("kept", 1)
				_, err := n.admin.DeleteTopic(t.Context(), "big")
				n.must(err)
				n.retry(func() error { return n.produce("kept", 0) })
				n.verify("kept")
			})
		}
	}
}

// TestRecordsCanUseVolumeAndBeDeleted checks that records can fill 90% of the disk outside the server's reserve, and
// that DeleteRecords frees the space. Every partition has only an active segment.
func TestRecordsCanUseVolumeAndBeDeleted(t *testing.T) {
	const partitions, usableBytes = 40, 64 << 20 * 7 / 8
	n := startNode(t, "size=64m", harness.Options{})
	n.must(n.create("big", partitions))
	n.fill("big", partitions)
	percent := len(n.acked["big"]) * valueBytes * 100 / usableBytes
	t.Logf("records use %d%% of the space beyond the reserve", percent)
	if percent < 90 {
		t.Error("want at least 90%")
	}
	var all kadm.Offsets
	for p := range int32(partitions) {
		all.AddOffset("big", p, -1, -1)
	}
	res, err := n.admin.DeleteRecords(t.Context(), all)
	n.must(errors.Join(err, res.Error()))
	for range 200 {
		n.retry(func() error { return n.produce("big", 0) })
	}
}

func TestMetadataSurvivesAnotherProgramFillingVolume(t *testing.T) {
	n := startNode(t, volumes["space"], harness.Options{})
	created := 0
	create := func() error {
		err := n.create(fmt.Sprintf("%0200d", created), 1)
		if err == nil {
			created++
		}
		return err
	}
	for range 300 {
		n.must(create())
	}
	n.must(errors.Join(n.create("kept", 1), n.produce("kept", 0)))
	n.fill("kept", 1)
	for range 50 {
		n.must(create())
	}

	other := n.fillExternally() // takes the released reserve
	var err error
	for err == nil {
		err = create()
	}
	if !errors.Is(err, kerr.KafkaStorageError) || n.commit("kept", 1) == nil {
		t.Fatalf("without any space, creating a topic (%v) and committing must fail", err)
	}
	n.must(os.Remove(other))
	n.retry(create)
	n.retry(func() error { return n.commit("kept", 2) })

	n.must(n.Kill())
	n.fillExternally()
	n.restart()
	topics, err := n.admin.ListTopics(t.Context())
	if err != nil || len(topics) != created+1 {
		t.Errorf("listed %d topics (%v), want %d", len(topics), err, created+1)
	}
	n.verify("kept")
	n.verifyCommit("kept", 2)
}
