package ctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/testutil"
)

func TestTopologyInspectAndBench(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "scratch", "--shards", "2", c})
	expectRun(t, cli.ExitOK, "", []string{"topology", "scratch", c}, "PARTITION  LEADER", "REPLICAS", "active",
		"BROKER  ADDR")
	view := decode[topiccmd.TopologyView](t,
		expectRun(t, cli.ExitOK, "", []string{"topology", "scratch", "--json", c}))
	if len(view.Shards) != 2 || view.Shards[1].Leader != "node-1" || view.Shards[1].State != "active" ||
		len(view.Brokers) != 1 {
		t.Errorf("got %+v", view)
	}
	expectRun(t, cli.ExitNotFound, "", []string{"topology", "none", c}, "felixctl: topic \"none\" does not exist")

	expectRun(t, cli.ExitOK, "", []string{"pub", "scratch", "x", "--partition", "0", c})
	expectRun(t, cli.ExitOK, "", []string{"inspect", "shard", "scratch", c}, "role        leader", "serving     yes",
		"committed   1")
	shards := decode[[]topiccmd.ShardView](t,
		expectRun(t, cli.ExitOK, "", []string{"inspect", "shard", "scratch", "--shard", "1", "--json", c}))
	if len(shards) != 1 || !shards[0].Serving || *shards[0].Tail != 0 || shards[0].NodeID != "node-1" {
		t.Errorf("got %+v", shards)
	}
	expectRun(t, cli.ExitNotFound, "", []string{"inspect", "shard", "scratch", "--shard", "2", c}, "no partition 2")

	for _, args := range [][]string{{"latency"}, {"fanout", "--fanout", "2"}, {"ingest", "--concurrency", "4"}} {
		args = append(append([]string{"bench"}, args...), "scratch", "--records", "50", "--warmup", "5", "--timeout",
			"60s", c)
		if got := expectRun(t, cli.ExitOK, "", args, "per second", "p99"); args[1] == "fanout" &&
			!strings.Contains(got.out, "100 of 100 deliveries of 50 records") {
			t.Errorf("got %q", got.out)
		}
		r := decode[topiccmd.BenchResult](t, expectRun(t, cli.ExitOK, "", append(args, "--json")))
		if r.Measured != 50*r.Fanout || r.Lost != 0 || r.P99Ms < r.P50Ms || r.MaxMs < r.P99Ms || r.PerSecond <= 0 {
			t.Errorf("got %+v", r)
		}
	}
	expectRun(t, cli.ExitNotFound, "", []string{"bench", "ingest", "none", c}, "topic \"none\" does not exist")
}

// TestNativeConnectionErrors checks the exit status and message for invalid tokens and connection settings.
func TestNativeConnectionErrors(t *testing.T) {
	t.Parallel()
	c, dev := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", c})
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
		{
			"api_token",
			[]string{"--token", strings.TrimSpace(string(api))},
			cli.ExitRejected,
			"the token is for audience felix-controlplane",
		},
		{"no_felix_token", []string{"--token", "secret"}, cli.ExitRejected, "not a Felix token"},
		{"other_tenant", []string{"--tenant", "acme"}, cli.ExitRejected, "--tenant is acme"},
		{"missing_permission", []string{"--token", reading}, cli.ExitRejected, "felixctl token show"},
		{"missing_file", []string{"--token-file", filepath.Join(dev, "none")}, cli.ExitUsage, "--token-file"},
		{"bad_brokers", []string{"--brokers", "here:there"}, cli.ExitUsage, "expected host:port"},
		{
			"invalid_ca_file",
			[]string{"--ca-file", filepath.Join(dev, "token")},
			cli.ExitUsage,
			"contains no certificate",
		},
		{"other_name", []string{"--server-name", "felix.example"}, cli.ExitUnreachable, "--server-name"},
		{"other_name_tcp", []string{"--server-name=a.example", "--transport=tcp"}, cli.ExitUnreachable, "--server-name"},
		{"unknown_transport", []string{"--transport", "udp"}, cli.ExitUsage, "auto, quic or tcp"},
		{"unreachable", []string{"--brokers", unusedAddr, "--timeout", "500ms"}, cli.ExitUnreachable, "felix serve"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			args := append([]string{"pub", "orders", "x", native, c}, tt.args...)
			got := expectRun(t, tt.status, "", args, tt.want)
			if strings.Contains(got.err, "secret") || got.out != "" {
				t.Errorf("got %+v", got)
			}
			if tt.name == "missing_permission" {
				return // a rejected record also prints the publish summary
			}
			wantErrorJSON(t, runCtl(t, "", nil, append(args, "--json")...), tt.status)
		})
	}
	expectRun(t, cli.ExitUsage, "", []string{"sub", "orders", native}, "no broker token", "data/dev/felixctl.toml")
	expectRun(t, cli.ExitOK, "", []string{"sub", "orders", "--exit", "--token", reading, c})
	expectRun(t, cli.ExitOK, "", []string{"sub", "orders", "--exit", "--transport", "tcp", c})
	expectRun(t, cli.ExitRejected, "", []string{"inspect", "shard", "orders", "--token", reading, c}, "inspect partition")
}

// TestNativeUsageErrors checks that invalid arguments are rejected before connecting.
func TestNativeUsageErrors(t *testing.T) {
	settings := []string{"--brokers=" + unusedAddr, "--token=x", "--tenant=t"}
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"no_stream":       {[]string{"pub"}, "TOPIC is missing: felixctl produce TOPIC [MESSAGE]"},
		"three_arguments": {[]string{"pub", "s", "a", "b"}, "unexpected argument"},
		"bad_ack":         {[]string{"pub", "s", "m", "--ack", "some"}, "one of all, 1, 0"},
		"idempotent_without_acks": {
			[]string{"pub", "s", "m", "--ack", "none", "--idempotent"}, "--idempotent requires acknowledgements",
		},
		"message_and_file":    {[]string{"pub", "s", "m", "--file", "f"}, "MESSAGE argument cannot be combined"},
		"two_keys":            {[]string{"pub", "s", "--key", "a", "--key-delim", ":"}, "mutually exclusive"},
		"empty_key":           {[]string{"pub", "s", "--key", "", "--key-delim", ":"}, "mutually exclusive"},
		"conflicting_formats": {[]string{"sub", "s", "--format", "offsets", "--json"}, "mutually exclusive"},
		"bad_count":           {[]string{"pub", "s", "m", "--count", "0"}, "--count must be at least 1"},
		"bad_from":            {[]string{"sub", "s", "--from", "noon"}, "invalid position"},
		"bad_until":           {[]string{"sub", "s", "--until", "earliest"}, "invalid --until"},
		"until_before": {
			[]string{"sub", "s", "--from", "5", "--until", "3"}, "--until 3 is before --from 5",
		},
		"until_earlier": {
			[]string{"sub", "s", "--from", "@2026-02-01", "--until", "@2026-01-01"}, "is before",
		},
		"bad_time":       {[]string{"sub", "s", "--from", "@noon"}, "invalid time"},
		"negative_count": {[]string{"sub", "s", "--count", "-1"}, "must not be negative"},
		"negative_shard": {[]string{"sub", "s", "--shard", "-1"}, "must not be negative"},
		"bad_format":     {[]string{"sub", "s", "--format", "%x"}, "unknown"},
		"unknown_format": {[]string{"sub", "s", "--format", "yaml"}, "one of raw, offsets, json"},
		"small_records":  {[]string{"bench", "ingest", "s", "--bytes", "3"}, "--bytes must be"},
		"many_records": {
			[]string{"bench", "fanout", "s", "--fanout", "1000", "--records", "1000000"}, "times --fanout",
		},
		"no_fanout": {[]string{"bench", "latency", "s", "--fanout", "2"}, "unknown flag"},
	} {
		t.Run(name, func(t *testing.T) {
			got := runCtl(t, "", nil, append(tt.args, settings...)...)
			if got.status != cli.ExitUsage || got.out != "" || !strings.Contains(got.err, tt.want) {
				t.Errorf("got %+v, want status %d and %q", got, cli.ExitUsage, tt.want)
			}
		})
	}
}

// TestWrongListenerHint checks the hints for connecting to the wrong listener and for producing to an in-memory stream
// over Kafka.
func TestWrongListenerHint(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	c := s.configFlag()
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "positions", "--durable=false", c})
	expectRun(t, cli.ExitUnreachable, "", []string{"topic", "list", "--brokers", s.Addrs().Native, c},
		"that is the native listener", "the Kafka listener, at "+s.Addrs().Kafka)
	expectRun(t, cli.ExitUnreachable, "",
		[]string{"sub", "positions", native, "--brokers", s.Addrs().Kafka, "--timeout", "500ms", c},
		"that is the Kafka listener", "the native listener, at "+s.Addrs().Native)
	expectRun(t, cli.ExitUsage, "", []string{"produce", "positions", "x", "-z", "zstd", c}, "in-memory topic")
}
