package ctl

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
)

func TestPubAndSub(t *testing.T) {
	c, dev := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", "--shards", "3", c})
	expectRun(t, exitOK, "", []string{"pub", "orders", "hello", c}, "1 record to orders", "shard 0: offset 0")
	expectRun(t, exitOK, "a:1\nb:2\na:3\n", []string{"pub", "orders", "--key-delim", ":", c}, "3 records to orders")
	expectRun(t, exitUsage, "nokey\n", []string{"pub", "orders", "--key-delim", ":", c}, "nokey")
	file := filepath.Join(dev, "lines")
	if err := os.WriteFile(file, []byte("two\nlines"), 0o600); err != nil {
		t.Fatal(err)
	}
	expectRun(t, exitOK, "", []string{"pub", "orders", "--file", file, "--whole", "--idempotent=false", c}, "1 record")
	expectRun(t, exitOK, "", []string{"pub", "orders", "--file", file, "--key", "k", c}, "2 records")
	expectRun(t, exitNotFound, "", []string{"pub", "none", "x", c}, "felixctl stream create")
	expectRun(t, exitUsage, "", []string{"pub", "orders", "--file", file + "2", c}, "--file")

	sum := decode[struct {
		Stream    string
		Published int
		Offsets   []publishedRange
	}](t, expectRun(t, exitOK, "", []string{"pub", "orders", "x", "--count", "5", "--json", c}))
	if sum.Stream != "orders" || sum.Published != 5 || len(sum.Offsets) != 1 || sum.Offsets[0].Records != 5 || *sum.Offsets[0].Last-*sum.Offsets[0].First != 4 {
		t.Errorf("got %+v", sum)
	}

	all := expectRun(t, exitOK, "", []string{"sub", "orders", "--exit", c}).out
	for line, n := range map[string]int{"hello\n": 1, "1\n": 1, "2\n": 1, "3\n": 1, "two\nlines\n": 2, "x\n": 5} {
		if got := strings.Count(all, line); got != n {
			t.Errorf("got %d of %q in %q", got, line, all)
		}
	}
	if strings.Index(all, "1\n") > strings.Index(all, "3\n") {
		t.Error("records with the same key were reordered")
	}
	for _, exit := range []string{"--exit=true", "--exit=false"} {
		expectRun(t, exitRejected, "", []string{"sub", "orders", "--from", "999999999", "--shard", "0", exit, c}, "offset 999999999", "--from latest")
	}
	expectRun(t, exitOK, "", []string{"sub", "orders", "--exit", "--grep", "hel", "--format", "offsets", c}, "0:0\thello\n", "1 of 12 records matched")
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"last":     {[]string{"--from", "-2", "--shard", "0", "-e"}, "x\nx\n"},
		"offset":   {[]string{"--from", "0", "--until", "1", "--shard", "0"}, "hello\n"},
		"count":    {[]string{"--from", "earliest", "--shard", "0", "--count", "1"}, "hello\n"},
		"template": {[]string{"-e", "--shard", "0", "--count", "1", "--format", `%t/%p:%o %s %S %%\n`}, "orders/0:0 hello 5 %\n"},
		"end":      {[]string{"--from", "latest", "--exit"}, ""},
		"after":    {[]string{"--from", "@2101-01-01T00:00:00Z", "--exit"}, ""},
		"before":   {[]string{"--from", "earliest", "--until", "@2001-01-01"}, ""},
		"now":      {[]string{"--from", "@2001-01-01", "--until", "latest", "--shard", "0", "--count", "1"}, "hello\n"},
	} {
		if got := expectRun(t, exitOK, "", append([]string{"sub", "orders", c}, tt.args...)).out; got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
	// --exit stops at the current end even if --until is in the future.
	soon := startCommand(t, strings.NewReader(""), "sub", "orders", "--exit", "--shard", "0", "--until", "@2101-01-01", "--grep", "hello", c)
	soon.wait(exitOK)
	if got := soon.out.String(); got != "hello\n" {
		t.Errorf("--exit with a future --until: got %q", got)
	}
	var event eventJSON
	line := expectRun(t, exitOK, "", []string{"sub", "orders", "-e", "--shard", "0", "--count", "1", "-o", "json", c}).out
	if err := json.Unmarshal([]byte(line), &event); err != nil || *event.Payload != "hello" || *event.Offset != 0 || event.Timestamp == nil || strings.Count(line, "\n") != 1 {
		t.Errorf("got %q, %v", line, err)
	}
	expectRun(t, exitOK, "\xff\x00", []string{"pub", "orders", "--whole", c})
	expectRun(t, exitOK, "", []string{"sub", "orders", "--from", "-1", "--shard", "0", "-e", "--json", c}, `"payload_base64":"/wA="`)

	expectRun(t, exitNotFound, "", []string{"sub", "none", c}, "felixctl: no stream none in namespace default: see felixctl stream ls, or create it with felixctl stream create none\n")
	expectRun(t, exitNotFound, "", []string{"pub", "none", "x", "-n", "shop", c}, "no stream none in namespace shop: see felixctl stream ls -n shop, ",
		"felixctl stream create none -n shop")
	expectRun(t, exitNotFound, "", []string{"sub", "orders", "--shard", "7", c}, "no shard 7 (shard count: 3)")
	expectRun(t, exitUsage, "", []string{"sub", "orders", "--from", "0", c}, "select one with --shard")
	expectRun(t, exitRejected, "", []string{"sub", "orders", "--from", "999", "--shard", "0", c}, "offset 999 is out of range", "--from latest")
	expectRun(t, exitOK, "", []string{"stream", "info", "orders", "--shards", c}, "NEXT OFFSET")
	if list := decode[streamInfo](t, expectRun(t, exitOK, "", []string{"stream", "info", "orders", "--shards", "--json", c})).ShardList; list[0].Next == nil || *list[0].First != 0 {
		t.Errorf("got %+v", list)
	}
	expectRun(t, exitOK, "", []string{"__complete", "sub", c, "or"}, "orders\n")
	expectRun(t, exitOK, "", []string{"__complete", "pub", c, ""}, "orders\n")
}

// @ checks that pub and sub work on an in-memory stream and explain that it has no offsets.
func TestStreamInMemory(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "mem", "--durable=false", c})
	expectRun(t, exitOK, "", []string{"pub", "mem", "x", c}, "no offset: in-memory streams have no offsets")
	expectRun(t, exitOK, "", []string{"pub", "mem", "y", "--ack", "none", "--json", c}, `"first_offset": null`, `"without_offset": 1`, "--ack none")
	expectRun(t, exitOK, "", []string{"sub", "mem", "--from", "earliest", "--count", "1", "--json", c}, `"offset":null,"timestamp":null`)
	expectRun(t, exitOK, "", []string{"sub", "mem", "--from", "earliest", "--count", "1", "--format", `%o %T %d\n`, c}, "-1 -1 -\n")
	expectRun(t, exitRejected, "", []string{"sub", "mem", "--exit", c}, "in-memory stream")
	expectRun(t, exitRejected, "", []string{"sub", "mem", "--from", "-3", c}, "in-memory stream")
}

// eventually tries until it succeeds.
func eventually(t *testing.T, op string, try func() bool) {
	t.Helper()
	for end := time.Now().Add(2 * time.Minute); !try(); {
		if time.Now().After(end) {
			t.Fatalf("not in time: %s", op)
		}
	}
}

// @ returns the subscriptions to the stream "live", as reported by "inspect subs".
func listSubscriptions(t *testing.T, c string) []subRow {
	t.Helper()
	list := decode[[]brokerSubs](t, expectRun(t, exitOK, "", []string{"inspect", "subs", "live", "--json", c}))
	if len(list) != 1 || list[0].NodeID != "node-1" {
		t.Fatalf("got %+v", list)
	}
	return list[0].Subscriptions
}

// @ checks that sub prints new records, appears in "inspect subs", and stops on --count, --until, an interrupt or a
// closed pipe.
func TestSubFollows(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "live", c})
	expectRun(t, exitOK, "", []string{"pub", "live", "old", c})
	nothing := strings.NewReader("")
	counted, endless := startCommand(t, nothing, "sub", "live", "--count", "2", c), startCommand(t, nothing, "sub", "live", c)
	eventually(t, "two subscriptions", func() bool { return len(listSubscriptions(t, c)) == 2 })
	expectRun(t, exitOK, "", []string{"inspect", "subs", c}, "live/0", "p:developer", "BEHIND")
	expectRun(t, exitOK, "", []string{"inspect", "subs", "live", "--shard", "0", c}, "live/0")
	if got := decode[[]brokerSubs](t, expectRun(t, exitOK, "", []string{"inspect", "subs", "--dropping", "--json", c})); len(got[0].Subscriptions) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitOK, "one\ntwo\nthree\n", []string{"pub", "live", c})
	counted.wait(exitOK)
	endless.out.wait(t, "three\n")
	endless.interrupt()
	endless.wait(exitOK)
	if counted.out.String() != "one\ntwo\n" || endless.out.String() != "one\ntwo\nthree\n" || endless.err.String() != "" {
		t.Errorf("got %q, %q, %q", counted.out, endless.out, endless.err)
	}
	unfinished := startCommand(t, nothing, "sub", "live", "--from", "earliest", "--count", "100", c)
	unfinished.out.wait(t, "old\none\ntwo\nthree\n")
	unfinished.interrupt()
	unfinished.wait(exitInterrupted, "4 records read")
	until := fmt.Sprintf("@%d", time.Now().Add(2*time.Second).UnixMilli())
	if got := expectRun(t, exitOK, "", []string{"sub", "live", "--from", "earliest", "--until", until, c}).out; got != "old\none\ntwo\nthree\n" {
		t.Errorf("got %q", got)
	}
	var errs bytes.Buffer
	args := []string{"sub", "live", "--from", "earliest", c}
	if status := Main(t.Context(), Process{Args: args, Out: &brokenPipeWriter{}, Err: &errs}); status != exitOK || errs.Len() > 0 {
		t.Errorf("closed output: got status %d, %q, want a silent exit", status, errs.String())
	}
}

func TestTopologyInspectAndBench(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "scratch", "--shards", "2", c})
	expectRun(t, exitOK, "", []string{"topology", "scratch", c}, "SHARD  LEADER", "REPLICAS", "active", "BROKER  ADDR")
	view := decode[topologyView](t, expectRun(t, exitOK, "", []string{"topology", "scratch", "--json", c}))
	if len(view.Shards) != 2 || view.Shards[1].Leader != "node-1" || view.Shards[1].State != "active" || len(view.Brokers) != 1 {
		t.Errorf("got %+v", view)
	}
	expectRun(t, exitNotFound, "", []string{"topology", "none", c}, "felixctl: no stream none")

	expectRun(t, exitOK, "", []string{"pub", "scratch", "x", c})
	expectRun(t, exitOK, "", []string{"inspect", "shard", "scratch", c}, "role        leader", "serving     yes", "committed   1")
	shards := decode[[]shardView](t, expectRun(t, exitOK, "", []string{"inspect", "shard", "scratch", "--shard", "1", "--json", c}))
	if len(shards) != 1 || !shards[0].Serving || *shards[0].Tail != 0 || shards[0].NodeID != "node-1" {
		t.Errorf("got %+v", shards)
	}
	expectRun(t, exitNotFound, "", []string{"inspect", "shard", "scratch", "--shard", "2", c}, "no shard 2")

	for _, args := range [][]string{{"latency"}, {"fanout", "--fanout", "2"}, {"ingest", "--concurrency", "4"}} {
		args = append(append([]string{"bench"}, args...), "scratch", "--records", "50", "--warmup", "5", "--timeout", "60s", c)
		if got := expectRun(t, exitOK, "", args, "per second", "p99"); args[1] == "fanout" && !strings.Contains(got.out, "100 of 100 deliveries of 50 records") {
			t.Errorf("got %q", got.out)
		}
		r := decode[benchResult](t, expectRun(t, exitOK, "", append(args, "--json")))
		if r.Measured != 50*r.Fanout || r.Lost != 0 || r.P99Ms < r.P50Ms || r.MaxMs < r.P99Ms || r.PerSecond <= 0 {
			t.Errorf("got %+v", r)
		}
	}
	expectRun(t, exitNotFound, "", []string{"bench", "ingest", "none", c}, "no stream none")
}

// @ checks the exit status and message for invalid tokens and connection settings.
func TestNativeConnectionErrors(t *testing.T) {
	c, dev := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", c})
	api, err := os.ReadFile(filepath.Join(dev, "api-token"))
	if err != nil {
		t.Fatal(err)
	}
	broker := func(c *auth.Claims) { c.Audience = auth.AudienceBroker }
	reading := mintToken(t, dev, broker, "stream.subscribe:stream:default/default/*")
	tests := []struct {
		name   string
		args   []string
		status int
		want   string
	}{
		{"api_token", []string{"--token", strings.TrimSpace(string(api))}, exitRejected, "the token is for audience felix-controlplane"},
		{"no_felix_token", []string{"--token", "secret"}, exitRejected, "not a Felix token"},
		{"other_tenant", []string{"--tenant", "acme"}, exitRejected, "--tenant is acme"},
		{"no_right", []string{"--token", reading}, exitRejected, "felixctl token show"},
		{"missing_file", []string{"--token-file", filepath.Join(dev, "none")}, exitUsage, "--token-file"},
		{"bad_brokers", []string{"--brokers", "here:there"}, exitUsage, "expected host:port"},
		{"bad_authority", []string{"--ca-file", filepath.Join(dev, "token")}, exitUsage, "contains no certificate"},
		{"other_name", []string{"--server-name", "felix.example"}, exitUnreachable, "--server-name"},
		{"nobody", []string{"--brokers", unusedAddr(t), "--timeout", "500ms"}, exitUnreachable, "felix serve"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			args := append([]string{"pub", "orders", "x", c}, tt.args...)
			got := expectRun(t, tt.status, "", args, tt.want)
			if strings.Contains(got.err, "secret") || got.out != "" {
				t.Errorf("got %+v", got)
			}
			if tt.name == "no_right" {
				return // a rejected record also prints the publish summary
			}
			wantErrorJSON(t, runCtl(t, "", nil, append(args, "--json")...), tt.status)
		})
	}
	expectRun(t, exitUsage, "", []string{"sub", "orders"}, "no broker token", "data/dev/felixctl.toml")
	expectRun(t, exitOK, "", []string{"sub", "orders", "--exit", "--token", reading, c})
	expectRun(t, exitRejected, "", []string{"inspect", "shard", "orders", "--token", reading, c}, "inspect shard")
}

// @ checks that invalid arguments are rejected before connecting.
func TestNativeUsageErrors(t *testing.T) {
	settings := []string{"--brokers=" + unusedAddr(t), "--token=x", "--tenant=t"}
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"no_stream":        {[]string{"pub"}, "STREAM is missing: felixctl pub STREAM [MESSAGE]"},
		"three_arguments":  {[]string{"pub", "s", "a", "b"}, "unexpected argument"},
		"bad_ack":          {[]string{"pub", "s", "m", "--ack", "some"}, "must be all or none"},
		"idempotent_blind": {[]string{"pub", "s", "m", "--ack", "none", "--idempotent"}, "--idempotent requires acknowledgements"},
		"message_and_file": {[]string{"pub", "s", "m", "--file", "f"}, "MESSAGE argument cannot be combined"},
		"two_keys":         {[]string{"pub", "s", "--key", "a", "--key-delim", ":"}, "mutually exclusive"},
		"empty_key":        {[]string{"pub", "s", "--key", "", "--key-delim", ":"}, "mutually exclusive"},
		"two_forms":        {[]string{"sub", "s", "--format", "offsets", "--json"}, "mutually exclusive"},
		"bad_count":        {[]string{"pub", "s", "m", "--count", "0"}, "--count must be at least 1"},
		"bad_from":         {[]string{"sub", "s", "--from", "noon"}, "invalid position"},
		"bad_until":        {[]string{"sub", "s", "--until", "earliest"}, "invalid --until"},
		"until_before":     {[]string{"sub", "s", "--from", "5", "--until", "3"}, "--until 3 is before --from 5"},
		"until_earlier":    {[]string{"sub", "s", "--from", "@2026-02-01", "--until", "@2026-01-01"}, "is before"},
		"bad_time":         {[]string{"sub", "s", "--from", "@noon"}, "invalid time"},
		"negative_count":   {[]string{"sub", "s", "--count", "-1"}, "must not be negative"},
		"negative_shard":   {[]string{"sub", "s", "--shard", "-1"}, "must not be negative"},
		"keys":             {[]string{"sub", "s", "--format", "%k"}, "felixctl consume"},
		"bad_format":       {[]string{"sub", "s", "--format", "%x"}, "unknown"},
		"word_format":      {[]string{"sub", "s", "--format", "yaml"}, "one of raw, offsets, json"},
		"small_records":    {[]string{"bench", "ingest", "s", "--bytes", "3"}, "--bytes must be"},
		"many_records":     {[]string{"bench", "fanout", "s", "--fanout", "1000", "--records", "1000000"}, "times --fanout"},
		"no_fanout":        {[]string{"bench", "latency", "s", "--fanout", "2"}, "unknown flag"},
	} {
		t.Run(name, func(t *testing.T) {
			got := runCtl(t, "", nil, append(tt.args, settings...)...)
			if got.status != exitUsage || got.out != "" || !strings.Contains(got.err, tt.want) {
				t.Errorf("got %+v, want status %d and %q", got, exitUsage, tt.want)
			}
		})
	}
}

// @ checks that an interrupt stops pub while its input is open, and that pub reports the acknowledged records.
func TestPubInterrupted(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", c})
	in, feed := io.Pipe()
	defer func() { _ = feed.Close() }()
	pub := startCommand(t, in, "pub", "orders", c)
	if _, err := feed.Write([]byte("one\n")); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the record is stored", func() bool { return expectRun(t, exitOK, "", []string{"sub", "orders", "--exit", c}).out == "one\n" })
	pub.interrupt()
	pub.wait(exitInterrupted, "1 record acknowledged")
	if got := pub.out.String(); !strings.Contains(got, "offset 0") {
		t.Errorf("got %q", got)
	}
}

// @ checks the hints for connecting to the wrong listener and for producing to an in-memory stream over Kafka.
func TestWrongListenerHint(t *testing.T) {
	s, c := newNativeServer(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "positions", "--durable=false", c})
	expectRun(t, exitUnreachable, "", []string{"topic", "list", "--brokers", s.native, c}, "that is the native listener", "the Kafka listener, at "+s.addr)
	expectRun(t, exitUnreachable, "", []string{"sub", "positions", "--brokers", s.addr, "--timeout", "500ms", c}, "that is the Kafka listener", "the native listener, at "+s.native)
	expectRun(t, exitNotFound, "", []string{"produce", "positions", "x", c}, "in-memory stream", "felixctl pub and sub")
}

// @ checks that a write with an unknown outcome is not reported as rejected.
func TestOutcomeUnknown(t *testing.T) {
	n := &conn{app: &app{}}
	for _, code := range []client.Code{client.CodeUnacknowledged, client.CodeQuorumTimeout, client.CodeInternal} {
		err := n.wrapError(t.Context(), "publish to orders", &client.Error{Code: code, Class: client.ClassOutcomeUnknown, Message: "no response from the replicas"})
		if got := err.Error(); exitStatusOf(err) != exitFailure || !strings.Contains(got, "may have been stored") || !strings.Contains(got, "no response from the replicas") {
			t.Errorf("%s: got status %d, %q", code, exitStatusOf(err), got)
		}
	}
	gone := errors.Join(client.ErrOutcomeUnknown, &client.ConnectionError{Addr: "127.0.0.1:1", Err: io.ErrUnexpectedEOF})
	if err := n.wrapError(t.Context(), "publish to orders", gone); exitStatusOf(err) != exitUnreachable || !strings.Contains(err.Error(), "may have been stored") {
		t.Errorf("a lost connection: got status %d, %q", exitStatusOf(err), err)
	}
	refused := n.wrapError(t.Context(), "publish to orders", &client.Error{Code: client.CodeQuorumTimeout, Class: client.ClassRetry, Message: "too few replicas"})
	if exitStatusOf(refused) != exitRejected || strings.Contains(refused.Error(), "may have been stored") {
		t.Errorf("rejected write: got status %d, %q", exitStatusOf(refused), refused)
	}
}
