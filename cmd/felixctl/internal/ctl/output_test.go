package ctl

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

// allCommandsScript runs every command, ordered so that each finds the resources it needs. "#" is replaced by the round
// number, DIR by a temporary directory, DEV by the node's dev directory, URL by its schema registry and SOURCE by another
// node's Kafka address.
var allCommandsScript = []string{
	"version", "completions bash", "man --out-dir DIR", "token mint --key DEV/signing-key.pem", "token show DEV/token",
	"context ls", "context current", "context validate", "context add c# --kafka-brokers 127.0.0.1:1",
	"context use dev", "context rm c#",
	"tenant create t#", "tenant ls", "tenant info t#", "tenant rm t# --yes",
	"namespace create n#", "namespace ls", "namespace rm n# --yes",
	"stream create s#", "stream ls", "stream info s# --nodes", "stream set s# --retention-secs 90",
	"cache create c#", "cache ls", "cache info c#", "cache set c# --display-name C",
	"cache put c# k v", "cache get c# k", "cache keys c#", "cache watch c# --current --count 1",
	"cache get c# k k", "cache expire c# k 1h", "cache ttl c# k", "cache scan c#", "cache txn c#", "cache del c# k",
	"counter add c# k 1 --ttl 1h", "counter get c# k", "counter ttl c# k", "counter expire c# k never",
	"counter ls c#", "counter del c# k", "cache rm c# --yes",
	"pub s# hello", "sub s# --from earliest --exit", "topology s#", "inspect shard s#", "inspect subs",
	"queue poll s# q", "queue nack s# q 0:0", "queue reject s# q 0:0", "queue dead-letters s# q",
	"queue jobs s# q --state dead", "queue jobs s# q 0:0",
	"queue redrive s# q 0:0", "queue reject s# q 0:0", "queue discard s# q 0:0", "queue ack s# q 0:0",
	"queue cancel s# q 0:0", "queue ls s#", "queue set s# q --backoff 1s",
	"queue move s# q s#", "queue describe s# q", "queue seek s# q latest --yes", "queue delete s# q --yes",
	"schedule set s# n v --every 1h", "schedule ls s#", "schedule describe s# n",
	"schedule pause s# n", "schedule resume s# n", "schedule run s# n", "schedule ls", "schedule rm s# n",
	"bench latency s# --records 5 --warmup 1", "bench ingest s# --records 5 --warmup 1",
	"bench fanout s# --records 5 --warmup 1 --fanout 2",
	"topic create k#", "topic list", "topic describe k#", "topic config k# --set retention.ms=90000",
	"produce k# hello", "consume k# --exit", "txn list",
	"topic add-partitions k# --num 1", "topic verify", "topic trim k# --before end --yes",
	"backup create DIR/b", "backup ls DIR/b", "backup verify DIR/b", "backup prune DIR/b --keep 1 --yes",
	"group reset-offsets g# --topic k# --to-earliest --execute", "group list", "group describe g#",
	"group delete-offsets g# --topic k# --yes",
	"group reset-offsets g# --topic k# --to-earliest --execute", "group delete g# --yes",
	"node ls", "node info node-1", "shard ls", "cluster status", "placement moves", "placement plan",
	"placement replication", "controller ls", "features ls", "features finalize dense_offsets --yes",
	"quota set default --subscriptions 500", "quota ls", "quota rm default", "usage release default u# --yes",
	"quota client set --name user=u# --producer-byte-rate 1MB", "quota client ls", "quota client rm --name user=u#",
	"cluster config set message.max.bytes=2000000", "cluster config ls", "cluster config reset message.max.bytes",
	"rbac policy add role:r# stream:default/default/* stream.publish", "rbac policy ls",
	"rbac grouping add p:u role:r#", "rbac grouping ls",
	"rbac grouping rm p:u role:r# --yes", "rbac policy rm role:r# stream:default/default/* stream.publish --yes",
	"user create u#", "user ls", "user grant u# stream.publish:s", "user show u#",
	"user explain u# stream.publish:s", "usage ls", "user revoke u# stream.publish:s",
	"user rotate u#", "user rotate u# --finish", "user rm u# --yes",
	"issuer add https://i#.example --audience a", "issuer ls", "issuer principal https://i#.example s",
	"issuer revoke https://i#.example s", "issuer rm https://i#.example --yes",
	"schema register v# DIR/s.avsc", "schema check v# DIR/s.avsc", "schema ls", "schema show v#",
	"schema compatibility v# --set full", "schema mode", "schema import URL", "schema rm v# --permanent --yes",
	"mirror create m# --from SOURCE", "mirror ls", "mirror describe m#", "mirror set m# --rate 1MB", "mirror pause m#",
	"mirror resume m#", "mirror failover m# --yes", "mirror rm m# --yes",
	"key create", "key ls", "topic delete k# --yes", "stream rm s# --yes",
}

// testedSeparately lists the commands that need a special token or another command's output. TestSigningKeys,
// TestRemoveController, TestRemoveNodeAndAbandonShard and TestPlacement cover them.
var testedSeparately = []string{
	"node advertise",
	"acl add", "acl ls", "acl rm", "acl copy", "user set-password", // need a listener with authentication; see acl_test.go
	"mirror promote",                                // TestPromoteChecksFirstAndCanBeInterrupted
	"cluster take-over-bucket", "topic accept-loss", // TestTieredTopicIsDescribedAndVerified
	"login",                                                 // needs an identity provider; see compat/native
	"node add", "node drain", "node undrain", "node revoke", // TestScaleCluster
	"txn describe", "txn abort", // TestAbortingATransactionUnblocksConsumers
	"placement move", "placement cancel", "placement throttle", "placement rebalance",
	"controller rm", "key activate", "key rm", "placement pause", "placement resume", "node rm", "placement abandon",
}

// synonymField matches JSON fields that should be topic, partition(s), replicas, leader_epoch, size_bytes or value.
var synonymField = regexp.MustCompile(`"(stream|shards?|replication(_factor)?|generation|bytes|size|payload\w*)":`)

// fullDiskWriter fails every write with ENOSPC.
type fullDiskWriter struct{}

func (fullDiskWriter) Write([]byte) (int, error) {
	return 0, &os.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.ENOSPC}
}

// TestEveryCommandInEveryOutputMode runs each command with text output, JSON output, a closed pipe and a full disk.
func TestEveryCommandInEveryOutputMode(t *testing.T) {
	testutil.SlowWithRace(t)
	s, source := newServer(t), newServer(t)
	config, dev, dir := s.configFlag(), s.devDir(), filepath.Dir(schemaFile(t, "s.avsc", `"int"`))
	var called []string
	for round, form := range []string{"text", "json", "closed", "full"} {
		t.Run(form, func(t *testing.T) {
			if form != "json" {
				testutil.Slow(t)
			}
			for _, line := range allCommandsScript {
				args := strings.Fields(strings.NewReplacer("#", strconv.Itoa(round), "DIR", dir, "DEV",
					dev, "URL", s.registryURL(), "SOURCE", source.Addrs().Kafka).Replace(line))
				found, _, err := (&app{&cli.App{}}).root().Find(args)
				if err != nil {
					t.Fatal(err)
				}
				called = append(called, strings.TrimPrefix(found.CommandPath(), "felixctl "))
				var out, errs strings.Builder
				p := cli.Process{Args: append(args, config), In: strings.NewReader(""), Out: &out, Err: &errs}
				if strings.HasPrefix(line, "cache txn") {
					p.In = strings.NewReader("get k")
				}
				status := cli.ExitOK
				switch form {
				case "json":
					p.Args = append(p.Args, "--json")
				case "closed":
					p.Out = &brokenPipeWriter{}
				case "full":
					p.Out, status = fullDiskWriter{}, cli.ExitFailure
				}
				if got := Main(t.Context(), p); got != status {
					t.Errorf("%s: got status %d, want %d: %s", line, got, status, errs.String())
				}
				if form == "json" && found.Name() != "completions" && !isJSON(out.String()) {
					t.Errorf("%s: got %q", line, out.String())
				}
				if field := synonymField.FindString(out.String()); field != "" {
					t.Errorf("%s prints %s, for which other commands use another name", line, field)
				}
				if form == "full" && !strings.Contains(errs.String(), "no space left") {
					t.Errorf("%s: got %q", line, errs.String())
				}
			}
		})
	}
	for c := range visibleCommands((&app{&cli.App{}}).root()) {
		name := strings.TrimPrefix(c.CommandPath(), "felixctl ")
		if !c.HasSubCommands() && !slices.Contains(called, name) && !slices.Contains(testedSeparately, name) {
			t.Errorf("%s is missing from allCommandsScript", name)
		}
	}
}

// isJSON reports whether text consists of one or more JSON values.
func isJSON(text string) bool {
	values := 0
	for d := json.NewDecoder(strings.NewReader(text)); ; values++ {
		var v any
		if err := d.Decode(&v); err != nil {
			return errors.Is(err, io.EOF) && values > 0
		}
	}
}

// TestConfirmation checks that a deletion prompts on a terminal, proceeds only if confirmed, and requires --yes without
// a terminal.
func TestConfirmation(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", c})
	for _, tt := range []struct {
		name, reply string
		in, out     bool
		status      int
		stderr      string
	}{
		{"no", "n\n", true, true, cli.ExitFailure, "not confirmed; nothing was changed"},
		{"empty", "\n", true, true, cli.ExitFailure, "not confirmed"},
		{"end", "", true, true, cli.ExitFailure, "not confirmed"},
		{"other", "orders\n", true, true, cli.ExitFailure, "not confirmed"},
		{"no_terminal_in", "y\n", false, true, cli.ExitUsage, "pass --yes"},
		{"no_terminal_out", "y\n", true, false, cli.ExitUsage, "pass --yes"},
		{"yes", "y\n", true, true, cli.ExitOK, "Permanently delete orders (0 records)? [y/N]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out, errs bytes.Buffer
			status := Main(t.Context(), cli.Process{
				Args: []string{"stream", "rm", "orders", c}, In: strings.NewReader(tt.reply), Out: &out, Err: &errs,
				InTerminal: tt.in, OutTerminal: tt.out,
			})
			if status != tt.status || !strings.Contains(errs.String(), tt.stderr) {
				t.Errorf("got status %d, %q, want %d and %q", status, errs.String(), tt.status, tt.stderr)
			}
			if (out.Len() > 0) != (tt.status == cli.ExitOK) {
				t.Errorf("got %q on standard output", out.String())
			}
		})
	}
	expectRun(t, cli.ExitNotFound, "", []string{"stream", "info", "orders", c})
}

// TestServerMessagesAreEscaped checks that control characters in server errors are escaped on a terminal and in JSON,
// but not in a file.
func TestServerMessagesAreEscaped(t *testing.T) {
	flags := fakeAPI(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		_, _ = io.WriteString(w, `{"code":"exists","message":"gone\u001b[2J\u009b1m"}`)
	})
	for _, tt := range []struct {
		name     string
		terminal bool
		flag     string
		want     string
	}{
		{"terminal", true, "-o=table", `gone\x1b[2J\u009b1m`},
		{"file", false, "-o=table", "gone\x1b[2J\u009b1m"},
		{"json", true, "-o=json", `gone\u001b[2J\u009b1m`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out, errs bytes.Buffer
			args := append([]string{"stream", "ls", tt.flag}, flags...)
			status := Main(t.Context(), cli.Process{Args: args, Out: &out, Err: &errs, ErrTerminal: tt.terminal})
			if status != cli.ExitRejected || !strings.Contains(errs.String(), tt.want) ||
				!strings.HasSuffix(errs.String(), "\n") {
				t.Errorf("got status %d, %q, want %q", status, errs.String(), tt.want)
			}
		})
	}
}
