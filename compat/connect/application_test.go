package connect

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// applicationClasspath returns a class path with Kafka Connect, MirrorMaker and Debezium.
func applicationClasspath(t testing.TB) string {
	t.Helper()
	dir := filepath.Join(harness.ModuleDir(), ".cache", "connectors")
	if _, err := os.Stat(dir); err != nil {
		t.Fatalf("run compat/install.sh: %v", err)
	}
	return kafkaClasspath() + ":" + filepath.Join(dir, "*")
}

// killOnCleanup kills app when the test ends, and logs its output if the test failed.
func killOnCleanup(t testing.TB, app *harness.Process) {
	t.Cleanup(func() {
		must(t, app.Kill())
		if t.Failed() {
			t.Logf("%s:\n%s", filepath.Base(app.LogPath), app.LogTail())
		}
	})
}

// await retries check until it succeeds. It fails the test if app exits or waitTimeout passes.
func await(t *testing.T, app *harness.Process, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for err := check(); err != nil; err = check() {
		must(t, app.CheckAlive())
		if harness.Sleep(ctx, pollInterval) != nil {
			t.Fatalf("timed out: %v", err)
		}
	}
}

func newClient(t testing.TB, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.MetadataMinAge(pollInterval),
		kgo.MetadataMaxAge(10*pollInterval), kgo.FetchMaxWait(5*pollInterval),
		kgo.UnknownTopicRetries(-1), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	must(t, err)
	t.Cleanup(cl.Close)
	return cl
}

// consume polls cl until it has returned at least n records.
func consume(t *testing.T, cl *kgo.Client, n int) (records []*kgo.Record) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for len(records) < n {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("consumed %d of %d records: %v", len(records), n, err)
		}
		records = append(records, fetches.Records()...)
	}
	return records
}
