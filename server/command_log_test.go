package server

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/server/command"
	"github.com/felixlog/felix/server/internal/logtool"
)

// runCommand runs the felix command line and returns its exit status, standard output and standard error.
func runCommand(t *testing.T, args ...string) (status int, out, stderr string) {
	t.Helper()
	var o, e strings.Builder
	status = Main(t.Context(), Process{Args: args, Out: &o, Err: &e})
	return status, o.String(), e.String()
}

// stoppedDataDir returns the data directory of a cleanly stopped node with one log, and that log's segment file.
func stoppedDataDir(t *testing.T) (dir, segment string) {
	t.Helper()
	dir = t.TempDir()
	n := startTestNode(t, dir)
	produce(t, newKafkaClient(t, n.Addrs().Kafka), "checked", 50)
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	found, err := filepath.Glob(filepath.Join(dir, "shards", "*", "0", "*.log"))
	if err != nil || len(found) != 1 {
		t.Fatalf("got segments %v, %v, want one", found, err)
	}
	return dir, found[0]
}

// readTree returns the contents of every file under dir, by path.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(p string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(p)
		out[p] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestLogCommandVerdicts(t *testing.T) {
	tests := []struct {
		name    string
		damage  func(t *testing.T, segment string)
		inspect int
		verify  int
		verdict string
	}{
		{"clean", func(*testing.T, string) {}, command.ExitOK, command.ExitOK, "clean"},
		{"torn_tail", func(t *testing.T, segment string) {
			f, err := os.OpenFile(segment, os.O_WRONLY|os.O_APPEND, 0)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.Write([]byte("half a batch")); err != nil {
				t.Fatal(err)
			}
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
		}, command.ExitRepair, command.ExitRepair, "would_repair"},
		{"flipped_bit", func(t *testing.T, segment string) {
			text, err := os.ReadFile(segment)
			if err != nil {
				t.Fatal(err)
			}
			text[len(text)/2] ^= 1
			if err := os.WriteFile(segment, text, 0o600); err != nil {
				t.Fatal(err)
			}
		}, command.ExitOK, command.ExitCorrupt, "damaged"},
		{"truncated", func(t *testing.T, segment string) {
			if err := os.Truncate(segment, 1000); err != nil {
				t.Fatal(err)
			}
		}, command.ExitCorrupt, command.ExitCorrupt, "would_refuse"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir, segment := stoppedDataDir(t)
			tt.damage(t, segment)
			before := readTree(t, dir)
			if status, out, stderr := runCommand(t, "log", "inspect", dir, "--segments"); status != tt.inspect {
				t.Errorf("inspect: got %d, want %d\n%s%s", status, tt.inspect, out, stderr)
			}
			status, out, stderr := runCommand(t, "log", "verify", "--data-dir", dir, "-o", "json")
			if status != tt.verify {
				t.Errorf("verify: got %d, want %d\n%s%s", status, tt.verify, out, stderr)
			}
			var report logtool.Report
			if err := json.Unmarshal([]byte(out), &report); err != nil {
				t.Fatal(err)
			}
			if report.Verdict != tt.verdict || len(report.Logs) != 1 || report.Totals.Logs != 1 {
				t.Errorf("got %+v, want verdict %s of one log", report, tt.verdict)
			}
			if findings := report.Logs[0].Findings; (len(findings) > 0) != (tt.verify != command.ExitOK) {
				t.Errorf("got findings %+v", findings)
			} else if len(findings) > 0 && (filepath.Base(findings[0].File) != filepath.Base(segment) ||
				findings[0].Position <= 0) {
				t.Errorf("got %+v, want file %s and a position", findings[0], segment)
			}
			for path, text := range readTree(t, dir) {
				if before[path] != text {
					t.Errorf("%s was changed", path)
				}
			}
		})
	}
}

func TestLogCommandArguments(t *testing.T) {
	dir, segment := stoppedDataDir(t)
	topic := filepath.Base(filepath.Dir(filepath.Dir(segment)))
	if status, out, stderr := runCommand(t, "log", "verify", dir, topic+"/0"); status != command.ExitOK ||
		!strings.Contains(out, "1 logs") {
		t.Errorf("one log: got %d %q %q", status, out, stderr)
	}
	if status, out, _ := runCommand(t, "log", "verify", dir, topic+"/7"); status != command.ExitOK ||
		!strings.Contains(out, "0 logs") {
		t.Errorf("unknown partition: got %d %q", status, out)
	}
	if status, _, stderr := runCommand(t, "log", "verify", dir, "orders"); status != command.ExitUsage ||
		!strings.Contains(stderr, "TOPIC-ID") {
		t.Errorf("topic name instead of ID: got %d %q", status, stderr)
	}
	if status, _, stderr := runCommand(t, "log", "verify", filepath.Join(dir, "none")); status != command.ExitFailure ||
		!strings.Contains(stderr, "data directory") {
		t.Errorf("no directory: got %d %q", status, stderr)
	}
	if status, _, stderr := runCommand(t, "log", "verify", dir, "-o", "xml"); status != command.ExitUsage ||
		!strings.Contains(stderr, "xml") {
		t.Errorf("invalid output format: got %d %q", status, stderr)
	}
	// An unrelated directory must not be reported as clean, even if it has a subdirectory named journal.
	elsewhere := t.TempDir()
	if err := os.Mkdir(filepath.Join(elsewhere, "journal"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"inspect", "verify"} {
		if status, out, stderr := runCommand(t, "log", name, elsewhere); status != command.ExitFailure || out != "" ||
			!strings.Contains(stderr, "is not a Felix data directory") {
			t.Errorf("%s elsewhere: got %d %q %q", name, status, out, stderr)
		}
	}
	id, err := ids.ParseTopicID(topic)
	if err != nil {
		t.Fatal(err)
	}
	for _, form := range []string{id.Base64(), id.Base64() + "==", id.Base64() + "/0"} {
		if status, out, stderr := runCommand(t, "log", "verify", dir, form); status != command.ExitOK ||
			!strings.Contains(out, "1 logs") {
			t.Errorf("id %s: got %d %q %q", form, status, out, stderr)
		}
	}
	startTestNode(t, dir)
	if status, _, stderr := runCommand(t, "log", "verify", dir); status != command.ExitFailure ||
		!strings.HasSuffix(stderr, "stop the node first\n") {
		t.Errorf("a running node: got %d %q", status, stderr)
	}
}

// Startup does not read sealed segments, so only verify finds corruption in them.
func TestVerifyFindsCorruptSealedSegment(t *testing.T) {
	dir := t.TempDir()
	n := startTestNode(t, dir, "FELIX_DURABLE_SEGMENT_BYTES=1MiB")
	c := newKafkaClient(t, n.Addrs().Kafka, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for range 8 {
		if err := c.ProduceSync(t.Context(), &kgo.Record{
			Topic: "sealed",
			Value: make([]byte, 300<<10),
		}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	found, err := filepath.Glob(filepath.Join(dir, "shards", "*", "0", "*.log"))
	if err != nil || len(found) < 2 {
		t.Fatalf("got segments %v, %v, want two", found, err)
	}
	text, err := os.ReadFile(found[0])
	if err != nil {
		t.Fatal(err)
	}
	text[len(text)/2] ^= 1
	if err := os.WriteFile(found[0], text, 0o600); err != nil {
		t.Fatal(err)
	}
	if status, out, stderr := runCommand(t, "log", "inspect", dir); status != command.ExitOK {
		t.Errorf("inspect: got %d\n%s%s", status, out, stderr)
	}
	status, out, stderr := runCommand(t, "log", "verify", dir, "--segments")
	if status != command.ExitCorrupt || !strings.Contains(out, "damaged: "+found[0]+" at ") ||
		!strings.Contains(out, "1 corrupt region") || !strings.Contains(out, "1 damaged, 0 would be refused") {
		t.Errorf("verify: got %d\n%s%s", status, out, stderr)
	}
	_, out, _ = runCommand(t, "log", "verify", dir, "-o", "json")
	var report logtool.Report
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatal(err)
	}
	if l := report.Logs[0]; report.Verdict != "damaged" || l.End != 8 || len(l.Segments) != len(found) ||
		l.Bytes == 0 || len(l.Findings) != 1 || l.Findings[0].Places != 1 {
		t.Errorf("got %+v", report)
	}
}
