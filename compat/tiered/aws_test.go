package tiered

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

func TestTieringAndBackupOutliveTemporaryCredentials(t *testing.T) {
	for name, source := range map[string]func(*fakeAWS) []string{
		"instance metadata": (*fakeAWS).startInstanceMetadata,
		"web identity":      (*fakeAWS).startSTS,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			aws := startFakeAWS(t)
			env := append(aws.env(), source(aws)...)
			c := startClusterWith(t, harness.ClusterOptions{Nodes: 1, FelixEnv: env}, 1<<20, 1)
			var written []string
			// round uploads records, waits until they have left the disk, and reads them from the store.
			round := func() {
				t.Helper()
				from, downloaded := len(written), c.metric("felix_tier_downloaded_bytes_total")
				written = append(written, c.produce(c.kafka, labels("record", from, from+4*segmentRecords))...)
				c.awaitTiered()
				c.expectRecords(from, written[from:])
				if c.metric("felix_tier_downloaded_bytes_total") == downloaded {
					t.Fatal("nothing was read from the store")
				}
			}

			round()
			for range 2 {
				expiry := aws.lastExpiry()
				await(t, "the credentials to expire", func() bool { return time.Now().After(expiry) })
				round()
			}

			t.Log("S3 rejects credentials before their expiry time")
			aws.revoke()
			round()

			t.Log("the source is unavailable for longer than the credentials last")
			aws.unavailable.Store(true)
			await(t, "the node to log the cause", func() bool {
				return strings.Contains(c.log(), "get AWS credentials: "+name)
			})
			aws.unavailable.Store(false)
			round()

			location := "s3://" + harness.S3Bucket + "/backup-" + c.prefix
			output := c.felixctl(env, "backup", "create", location) + c.felixctl(env, "backup", "verify", location)
			output += c.felixctl(env, "topic", "verify", topic, "--read-all")
			c.expectRecords(0, written)
			aws.expectNoSecrets(output + c.log())
		})
	}
}

// expectRecords reads the records with the given labels, of which the first is at offset from.
func (c *cluster) expectRecords(from int, want []string) {
	c.t.Helper()
	cl := c.dial(kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(int64(from))}}))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for len(want) > 0 {
		fetches := cl.PollRecords(ctx, len(want))
		must(c.t, fetches.Err())
		for _, r := range fetches.Records() {
			if string(r.Value) != string(value(want[0])) {
				c.t.Fatalf("offset %d does not hold %s", r.Offset, want[0])
			}
			want = want[1:]
		}
	}
}

// felixctl runs a command against the first node, with additional variables, and returns its output.
func (c *cluster) felixctl(env []string, args ...string) string {
	c.t.Helper()
	felix, err := harness.FelixBinary()
	must(c.t, err)
	args = append(args, "--config", c.DevFile("felixctl.toml"))
	cmd := exec.CommandContext(c.t.Context(), filepath.Join(filepath.Dir(felix), "felixctl"), args...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("felixctl %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// log returns the log of the cluster's only node.
func (c *cluster) log() string {
	c.t.Helper()
	return testutil.ReadFile(c.t, filepath.Join(c.DataDir(), c.Nodes[0].ID+".log"))
}
