package ctl

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// @ runs every command, ordered so that each finds the resources it needs. "#" is replaced by the round number, DIR
// by a temporary directory and DEV by the node's dev directory.
var allCommandsScript = []string{
	"version", "completions bash", "man --out-dir DIR", "token mint --key DEV/signing-key.pem", "token show DEV/token",
	"context ls", "context current", "context validate", "context add c# --kafka-brokers 127.0.0.1:1", "context use dev", "context rm c#",
	"tenant create t#", "tenant ls", "tenant info t#", "tenant rm t# --yes",
	"namespace create n#", "namespace ls", "namespace rm n# --yes",
	"stream create s#", "stream ls", "stream info s# --shards", "stream set s# --retention-secs 90",
	"cache create c#", "cache ls", "cache info c#", "cache set c# --display-name C", "cache rm c# --yes",
	"pub s# hello", "sub s# --from earliest --exit", "topology s#", "inspect shard s#", "inspect subs",
	"bench latency s# --records 5 --warmup 1", "bench ingest s# --records 5 --warmup 1", "bench fanout s# --records 5 --warmup 1 --fanout 2",
	"topic create k#", "topic list", "topic describe k#", "topic config k# --set retention.ms=90000", "produce k# hello", "consume k# --exit",
	"group reset-offsets g# --topic k# --to-earliest --execute", "group list", "group describe g#", "group delete-offsets g# --topic k# --yes",
	"group reset-offsets g# --topic k# --to-earliest --execute", "group delete g# --yes",
	"node ls", "node info node-1", "shard ls", "cluster status", "placement moves", "placement plan", "placement replication",
	"rbac policy add role:r# stream:default/default/* stream.publish", "rbac policy ls", "rbac grouping add p:u role:r#", "rbac grouping ls",
	"rbac grouping rm p:u role:r# --yes", "rbac policy rm role:r# stream:default/default/* stream.publish --yes",
	"key create", "key ls", "topic delete k# --yes", "stream rm s# --yes",
}

// @ lists the commands that need a special token or another command's output. TestSigningKeys and TestPlacement cover
// them.
var testedSeparately = []string{"key activate", "key rm", "placement pause", "placement resume"}

// @ fails every write with ENOSPC.
type fullDiskWriter struct{}

func (fullDiskWriter) Write([]byte) (int, error) {
	return 0, &os.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.ENOSPC}
}

// @ runs each command with text output, JSON output, a closed pipe and a full disk.
func TestEveryCommandInEveryOutputMode(t *testing.T) {
	config, dev := startFullNode(t)
	dir := t.TempDir()
	var called []string
	for round, form := range []string{"text", "json", "closed", "full"} {
		t.Run(form, func(t *testing.T) {
			for _, line := range allCommandsScript {
				args := strings.Fields(strings.NewReplacer("#", strconv.Itoa(round), "DIR", dir, "DEV", dev).Replace(line))
				found, _, err := (&app{}).root().Find(args)
				if err != nil {
					t.Fatal(err)
				}
				called = append(called, strings.TrimPrefix(found.CommandPath(), "felixctl "))
				var out, errs strings.Builder
				p := Process{Args: append(args, config), In: strings.NewReader(""), Out: &out, Err: &errs}
				status := exitOK
				switch form {
				case "json":
					p.Args = append(p.Args, "--json")
				case "closed":
					p.Out = &brokenPipeWriter{}
				case "full":
					p.Out, status = fullDiskWriter{}, exitFailure
				}
				if got := Main(t.Context(), p); got != status {
					t.Errorf("%s: got status %d, want %d: %s", line, got, status, errs.String())
				}
				if form == "json" && found.Name() != "completions" && !isJSON(out.String()) {
					t.Errorf("%s: got %q", line, out.String())
				}
				if form == "full" && !strings.Contains(errs.String(), "no space left") {
					t.Errorf("%s: got %q", line, errs.String())
				}
			}
		})
	}
	for c := range visibleCommands((&app{}).root()) {
		name := strings.TrimPrefix(c.CommandPath(), "felixctl ")
		if !c.HasSubCommands() && !slices.Contains(called, name) && !slices.Contains(testedSeparately, name) {
			t.Errorf("%s is missing from allCommandsScript", name)
		}
	}
}

// @ reports whether text consists of one or more JSON values.
func isJSON(text string) bool {
	values := 0
	for d := json.NewDecoder(strings.NewReader(text)); ; values++ {
		var v any
		if err := d.Decode(&v); err != nil {
			return errors.Is(err, io.EOF) && values > 0
		}
	}
}
