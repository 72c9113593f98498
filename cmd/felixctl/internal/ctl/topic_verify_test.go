package ctl

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/testutil"
)

func TestTieredTopicIsDescribedAndVerified(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	bucket := t.TempDir()
	config := newServer(t, "tiered_storage.url=file://"+bucket).configFlag()
	run := runner(t, config)
	run(cli.ExitOK, "topic create plain")
	run(cli.ExitOK, "topic verify", "no topic is tiered")
	run(cli.ExitRejected, "topic verify plain", "plain is not tiered")

	run(cli.ExitOK, "topic create t -c segment.bytes=1048576")
	run(cli.ExitOK, "topic set t -c remote.storage.enable=true -c local.retention.bytes=1")
	for range 3 { // one segment each
		expectRun(t, cli.ExitOK, strings.Repeat("x", 600_000), []string{"produce", "t", "--compression=none", config})
	}
	var p topiccmd.PartitionInfo
	testutil.Eventually(t, "two segments are only in the store", func() bool {
		p = decode[[]topiccmd.TopicInfo](t, run(cli.ExitOK, "topic describe t -o json"))[0].Partitions[0]
		return p.Tier.LocalStart == 2 && p.Tier.UploadedEnd == 2 && p.Bytes < 700_000
	})
	if p.Start != 0 || p.Tier.RemoteBytes/600_000 != 2 {
		t.Errorf("got %+v with %+v", p, p.Tier)
	}
	run(cli.ExitOK, "topic describe t", "LOCAL START", "REMOTE SIZE", "1.1 MiB")
	run(cli.ExitOK, "topic list", "REMOTE", "1.1 MiB")
	run(cli.ExitOK, "topic verify --read-all", "intact", "1.1 MiB")

	objects, err := filepath.Glob(filepath.Join(bucket, "*/*/0/*.records"))
	if err != nil || len(objects) != 2 {
		t.Fatal(objects, err)
	}
	data := []byte(testutil.ReadFile(t, objects[1]))
	data[len(data)/2] ^= 1
	if err := os.WriteFile(objects[1], data, 0o600); err != nil {
		t.Fatal(err)
	}
	run(cli.ExitOK, "topic verify t", "intact")
	run(cli.ExitFailure, "topic verify t --read-all", "DAMAGED", filepath.Base(objects[1]), "corrupt")

	if err := os.Remove(objects[0]); err != nil {
		t.Fatal(err)
	}
	run(cli.ExitFailure, "topic verify t", filepath.Base(objects[0]), "missing", "put any other back")
	run(cli.ExitFailure, "topic verify t --read-all", "found 2 damaged objects")
	run(cli.ExitOK, "topic accept-loss t --dry-run", "0 to 0")
	run(cli.ExitUsage, "topic accept-loss t --read-all", "0 to 1", "to permanently give up 2 records, pass --yes")
	run(cli.ExitOK, "topic accept-loss t --read-all --yes", "gave up 2 records")
	run(cli.ExitOK, "topic accept-loss t --read-all", "no records are lost")
	run(cli.ExitOK, "consume t --from earliest --count 1 --format offset=%o", "offset=2")
	run(cli.ExitOK, "cluster take-over-bucket", "already owns")
	run(cli.ExitOK, "topic verify t --read-all", "intact")
}

// onWrite is an io.Writer that passes each write to a function.
type onWrite func(string)

func (f onWrite) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

func TestReadersExplainAndOutlastAFailureOfTheObjectStore(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	bucket := t.TempDir()
	config := newServer(t, "tiered_storage.url=file://"+bucket).configFlag()
	run := runner(t, config)
	run(cli.ExitOK, "topic create t -p 2 -c segment.bytes=1048576 -c remote.storage.enable=true -c local.retention.bytes=1")
	for range 3 { // one segment each
		expectRun(t, cli.ExitOK, strings.Repeat("x", 600_000), []string{"produce", "t", "--partition=0", "--compression=none", config})
	}
	testutil.Eventually(t, "two segments are only in the store", func() bool {
		topics := decode[[]topiccmd.TopicInfo](t, run(cli.ExitOK, "topic describe t -o json"))
		return topics[0].Partitions[0].Tier.LocalStart == 2
	})
	objects, err := filepath.Glob(filepath.Join(bucket, "*/*/0/*.records"))
	testutil.Must(t, err)
	for _, name := range objects {
		testutil.Must(t, os.Rename(name, name+".away"))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
	defer cancel()
	// Records that arrive in another partition must not keep --exit waiting.
	write := onWrite(func(string) { expectRun(t, cli.ExitOK, "x", []string{"produce", "t", "--partition=1", config}) })
	write("") // an empty partition would not be read
	args := []string{"consume", "t", "--from=earliest", "--exit", "--timeout=3s", config}
	if status := Main(ctx, cli.Process{Args: args, Out: io.Discard, Err: write}); status != cli.ExitRejected {
		t.Fatalf("--exit ended with status %d", status)
	}
	for i, line := range []string{"consume t --partition 0 --from 0", "sub t --partition 0 --from 1"} {
		var out strings.Builder
		restore := onWrite(func(text string) {
			t.Log(text)
			explains := strings.Contains(text, "object") || strings.Contains(text, "cannot read its stored records")
			if explains && strings.Contains(text, "retrying") {
				_ = os.Rename(objects[i]+".away", objects[i])
			}
		})
		args := append(strings.Fields(line), "--count=1", "--format=%S", config)
		status := Main(ctx, cli.Process{Args: args, Out: &out, Err: restore})
		if status != cli.ExitOK || !strings.Contains(out.String(), "600000") {
			t.Errorf("%s: got status %d and %q", line, status, out.String())
		}
	}
}
