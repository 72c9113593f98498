package ctl

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/server/servertest"
)

// serve starts a real node and returns the flag that names it.
func startKafkaNode(t *testing.T) string {
	t.Helper()
	return serveIn(t, t.TempDir())
}

// serveIn is serve with the data in dir.
func serveIn(t *testing.T, dir string) string {
	t.Helper()
	return "--brokers=" + servertest.Start(t, servertest.WithDataDir(dir)).Addrs().Kafka
}

// @ runs felixctl with args and standard input in. It checks the exit status and that the combined output contains
// each of parts.
func expectRun(t *testing.T, status int, in string, args []string, parts ...string) runResult {
	t.Helper()
	got := runCtl(t, in, nil, args...)
	if got.status != status {
		t.Fatalf("%v: got status %d, want %d\n%s%s", args, got.status, status, got.out, got.err)
	}
	for _, p := range parts {
		if !strings.Contains(got.out+got.err, p) {
			t.Errorf("%v: no %q in\n%s%s", args, p, got.out, got.err)
		}
	}
	return got
}

// @ parses a command's standard output as JSON.
func decode[T any](t *testing.T, r runResult) T {
	t.Helper()
	var v T
	if err := json.Unmarshal([]byte(r.out), &v); err != nil {
		t.Fatalf("%v in %q", err, r.out)
	}
	return v
}

func TestTopicLifecycle(t *testing.T) {
	b := startKafkaNode(t)
	expectRun(t, exitOK, "", []string{"topic", "list", b}, "NAME")
	expectRun(t, exitOK, "", []string{"topic", "create", "orders", "-p", "3", "-c", "retention.ms=60000", b}, "orders", "3", "created")
	expectRun(t, exitRejected, "", []string{"topic", "create", "orders", b}, "--if-not-exists")
	expectRun(t, exitOK, "", []string{"topic", "create", "orders", "--if-not-exists", b}, "exists")
	expectRun(t, exitRejected, "", []string{"topic", "create", "bad", "-c", "no.such.config=1", b}, "INVALID_CONFIG")
	expectRun(t, exitRejected, "", []string{"topic", "create", "many", "-r", "3", b}, "INVALID_REPLICATION_FACTOR")

	list := decode[[]topicRow](t, expectRun(t, exitOK, "", []string{"topic", "list", "-o", "json", b}))
	if len(list) != 1 || list[0].Name != "orders" || list[0].Partitions != 3 || list[0].Replicas != 1 || list[0].Records != 0 {
		t.Errorf("got %+v", list)
	}
	infos := decode[[]topicInfo](t, expectRun(t, exitOK, "", []string{"topic", "describe", "orders", "--json", b}))
	if len(infos) != 1 || len(infos[0].Partitions) != 3 || infos[0].Config["retention.ms"] != "60000" || infos[0].Partitions[2].End != 0 {
		t.Errorf("got %+v", infos)
	}
	expectRun(t, exitOK, "", []string{"topic", "describe", "orders", b}, "HIGH WATERMARK", "retention.ms=60000")

	expectRun(t, exitOK, "", []string{"topic", "config", "orders", b}, "retention.ms", "topic")
	expectRun(t, exitOK, "", []string{"topic", "config", "orders", "--all", b}, "cleanup.policy", "default")
	changes := decode[[]configChange](t, expectRun(t, exitOK, "", []string{
		"topic", "config", "orders", "--set", "retention.bytes=1000000", "--unset", "retention.ms", "-o", "json", b,
	}))
	if len(changes) != 2 || changes[0] != (configChange{"orders", "retention.bytes", "-1", "1000000"}) || changes[1] != (configChange{"orders", "retention.ms", "60000", "604800000"}) {
		t.Errorf("got %+v", changes)
	}
	expectRun(t, exitRejected, "", []string{"topic", "config", "orders", "--set", "retention.ms=soon", b}, "INVALID_CONFIG")

	expectRun(t, exitUsage, "", []string{"topic", "delete", "orders", b}, "--yes")
	expectRun(t, exitNotFound, "", []string{"topic", "delete", "none", "--yes", b}, `"none" does not exist`)
	expectRun(t, exitOK, "", []string{"topic", "delete", "orders", "--yes", b}, "deleted")
	expectRun(t, exitNotFound, "", []string{"topic", "describe", "orders", b}, "felixctl topic create orders")
	expectRun(t, exitNotFound, "", []string{"consume", "orders", "--exit", b}, "does not exist")
}

func TestProduceAndConsume(t *testing.T) {
	b := startKafkaNode(t)
	expectRun(t, exitOK, "", []string{"topic", "create", "pairs", "-p", "2", b})
	expectRun(t, exitOK, "a:1\nb:2\na:3\n", []string{"produce", "pairs", "--key-delim", ":", "-z", "zstd", b}, "3 records to pairs")
	expectRun(t, exitOK, "", []string{"produce", "pairs", "hello", "-k", "c", "-H", "h=x", b}, "1 record to pairs")
	expectRun(t, exitOK, "", []string{"produce", "pairs", "--null", "-k", "d", b}, "1 record")
	expectRun(t, exitOK, "two\nlines", []string{"produce", "pairs", "--whole", "--acks", "1", b}, "1 record")
	expectRun(t, exitOK, "", []string{"produce", "acks0", "x", "--acks", "0", b}, "offset unknown")
	expectRun(t, exitUsage, "nokey\n", []string{"produce", "pairs", "--key-delim", ":", b}, "nokey")

	sum := decode[struct {
		Topic     string
		Published int
		Offsets   []ackedRange
	}](t, expectRun(t, exitOK, "", []string{"produce", "pairs", "x", "--partition", "1", "--count", "5", "-o", "json", b}))
	if sum.Topic != "pairs" || sum.Published != 5 || len(sum.Offsets) != 1 || sum.Offsets[0].Partition != 1 || sum.Offsets[0].Records != 5 {
		t.Errorf("got %+v", sum)
	}

	all := expectRun(t, exitOK, "", []string{"consume", "pairs", "--exit", "--format", `%k=%s\n`, b}).out
	for _, line := range []string{"a=1\n", "b=2\n", "a=3\n", "c=hello\n", "d=\n", "=two\nlines\n"} {
		if !strings.Contains(all, line) {
			t.Errorf("no %q in %q", line, all)
		}
	}
	if got := strings.Count(all, "=x\n"); got != 5 {
		t.Errorf("got %d records of --count 5", got)
	}
	if strings.Index(all, "a=1") > strings.Index(all, "a=3") {
		t.Error("records with the same key were reordered")
	}
	expectRun(t, exitOK, "", []string{"consume", "pairs", "--exit", "--key", "a", b}, "1\n3\n", "2 of 11 records matched")
	expectRun(t, exitOK, "", []string{"consume", "pairs", "--exit", "--grep", "hell", "-o", "json", b}, `"value":"hello"`, `"headers":[{"name":"h","value":"x"}]`)
	if got := expectRun(t, exitOK, "", []string{"consume", "pairs", "--from", "-2", "-p", "1", "-e", b}).out; got != "x\nx\n" {
		t.Errorf("the last two: got %q", got)
	}
	if got := expectRun(t, exitOK, "", []string{"consume", "pairs", "-c", "1", b}).out; strings.Count(got, "\n") != 1 {
		t.Errorf("one record: got %q", got)
	}
	if got := expectRun(t, exitOK, "", []string{"consume", "pairs", "--from", "latest", "-e", b}).out; got != "" {
		t.Errorf("from the end: got %q", got)
	}
	if got := expectRun(t, exitOK, "", []string{"consume", "pairs", "--from", "@2001-01-01", "-e", b}).out; strings.Count(got, "x\n") != 5 {
		t.Errorf("from a time before the first record: got %q", got)
	}
	if got := expectRun(t, exitOK, "", []string{"consume", "pairs", "--from", "@2101-01-01T00:00:00Z", "-e", b}).out; got != "" {
		t.Errorf("from a time after the last record: got %q", got)
	}
	expectRun(t, exitNotFound, "", []string{"consume", "pairs", "-p", "7", "-e", b}, "no partition 7")
	large := strings.Repeat("y", 2<<20)
	expectRun(t, exitRejected, large, []string{"produce", "pairs", "--whole", b}, "max.message.bytes")
	expectRun(t, exitOK, "", []string{"topic", "config", "pairs", "--set", "max.message.bytes=3000000", b})
	expectRun(t, exitOK, large, []string{"produce", "pairs", "--whole", b}, "1 record")
	expectRun(t, exitOK, "", []string{"produce", "pairs", "empty", "--key", "", b}, "1 record")
	expectRun(t, exitOK, "", []string{"consume", "pairs", "--exit", "--key", "", b}, "empty\n", "1 of 13 records matched")
}

func TestTopicIDsAndServerErrors(t *testing.T) {
	b := startKafkaNode(t)
	id := decode[[]createResult](t, expectRun(t, exitOK, "", []string{"topic", "create", "orders", "-p", "3", "-o", "json", b}))[0].ID
	if _, err := ids.ParseTopicID(id); err != nil {
		t.Errorf("create: %v", err)
	}
	expectRun(t, exitOK, "", []string{"topic", "describe", "orders", b}, "id     "+id)
	infos := decode[[]topicInfo](t, expectRun(t, exitOK, "", []string{"topic", "describe", "orders", "-o", "json", b}))
	rows := decode[[]topicRow](t, expectRun(t, exitOK, "", []string{"topic", "list", "-o", "json", b}))
	if infos[0].ID != id || rows[0].ID != id || len(infos[0].IDBase64) != 22 {
		t.Errorf("topic ID differs between commands: %s, %+v, %+v", id, infos[0], rows[0])
	}

	if got := expectRun(t, exitRejected, "", []string{"topic", "create", "orders", b}, "failed"); strings.Contains(got.out, " 0 ") {
		t.Errorf("failed create shows a partition count of 0: %s", got.out)
	}
	expectRun(t, exitNotFound, "", []string{"topic", "delete", "orders", "none", "--yes", b}, "nothing was deleted", `"none" does not exist`)
	expectRun(t, exitUsage, "", []string{"topic", "delete", "orders", b}, "to permanently delete orders (0 records), pass --yes")
	expectRun(t, exitNotFound, "", []string{"produce", "orders", "x", "-p", "9", b}, "orders has no partition 9 (partition count: 3)")
	got := expectRun(t, exitRejected, "", []string{"produce", "no such", "x", b}, "1 to 249 of")
	if got.out != "" {
		t.Errorf("failed command wrote %q to standard output", got.out)
	}
}

func TestTopicCompletion(t *testing.T) {
	b := startKafkaNode(t)
	expectRun(t, exitOK, "", []string{"topic", "create", "alpha", "beta", b})
	expectRun(t, exitOK, "", []string{"__complete", b, "topic", "describe", "al"}, "alpha\n")
	got := expectRun(t, exitOK, "", []string{"__complete", b, "consume", ""}, "alpha\n", "beta\n")
	if strings.Contains(got.out, "gamma") {
		t.Error("completion offered a nonexistent topic")
	}
}
