package ctl

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

func TestTopicLifecycle(t *testing.T) {
	b := newServer(t).brokersFlag()
	expectRun(t, cli.ExitOK, "", []string{"topic", "list", b}, "NAME")
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "orders", "-p", "3", "-c", "retention.ms=60000", b},
		"orders", "3", "created")
	expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "orders", "-p2", b}, "--if-not-exists")
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "orders", "--if-not-exists", b}, "exists")
	expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "bad", "-c", "no.such.config=1", b},
		"INVALID_CONFIG")
	expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "many", "-r", "3", b}, "INVALID_REPLICATION_FACTOR")

	list := decode[[]topiccmd.TopicRow](t, expectRun(t, cli.ExitOK, "", []string{"topic", "list", "-o", "json", b}))
	if len(list) != 1 || list[0].Name != "orders" || list[0].Partitions != 3 || list[0].Replicas != 1 ||
		list[0].Records != 0 {
		t.Errorf("got %+v", list)
	}
	infos := decode[[]topiccmd.TopicInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", "--json", b}))
	if len(infos) != 1 || len(infos[0].Partitions) != 3 || infos[0].Partitions[2].End != 0 {
		t.Errorf("got %+v", infos)
	}
	expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", b}, "HIGH WATERMARK", "1 min, set on topic")

	expectRun(t, cli.ExitOK, "", []string{"topic", "config", "orders", b}, "retention.ms", "topic")
	expectRun(t, cli.ExitOK, "", []string{"topic", "config", "orders", "--all", b}, "cleanup.policy", "default")
	changes := decode[[]topiccmd.ConfigChange](t, expectRun(t, cli.ExitOK, "", []string{
		"topic", "config", "orders", "--set", "retention.bytes=1000000", "--unset", "retention.ms", "-o", "json", b,
	}))
	if len(changes) != 2 ||
		changes[0] != (topiccmd.ConfigChange{Topic: "orders", Name: "retention.bytes", Old: "-1", New: "1000000"}) ||
		changes[1] != (topiccmd.ConfigChange{
			Topic: "orders", Name: "retention.ms", Old: "60000",
			New: "604800000",
		}) {
		t.Errorf("got %+v", changes)
	}
	expectRun(t, cli.ExitRejected, "", []string{"topic", "config", "orders", "--set", "cleanup.policy=maybe", b},
		"INVALID_CONFIG")

	expectRun(t, cli.ExitUsage, "", []string{"topic", "delete", "orders", b}, "--yes")
	expectRun(t, cli.ExitNotFound, "", []string{"topic", "delete", "none", "--yes", b}, `"none" does not exist`)
	expectRun(t, cli.ExitOK, "", []string{"topic", "delete", "orders", "--yes", b}, "deleted")
	expectRun(t, cli.ExitNotFound, "", []string{"topic", "describe", "orders", b}, "felixctl topic create orders")
	expectRun(t, cli.ExitNotFound, "", []string{"consume", "orders", "--exit", b}, "does not exist")
}

func TestTopicIDsAndServerErrors(t *testing.T) {
	b := newServer(t).brokersFlag()
	id := decode[[]topiccmd.CreateResult](t,
		expectRun(t, cli.ExitOK, "", []string{"topic", "create", "orders", "-p", "3", "-o", "json", b}))[0].ID
	if _, err := ids.ParseTopicID(id); err != nil {
		t.Errorf("create: %v", err)
	}
	expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", b}, id)
	infos := decode[[]topiccmd.TopicInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", "-o", "json", b}))
	rows := decode[[]topiccmd.TopicRow](t, expectRun(t, cli.ExitOK, "", []string{"topic", "list", "-o", "json", b}))
	if infos[0].ID != id || rows[0].ID != id || len(infos[0].IDBase64) != 22 {
		t.Errorf("topic ID differs between commands: %s, %+v, %+v", id, infos[0], rows[0])
	}

	if got := expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "many", "-r3", b}, "failed"); strings.Contains(got.out, " 0 ") {
		t.Errorf("failed create shows a partition count of 0: %s", got.out)
	}
	expectRun(t, cli.ExitNotFound, "", []string{"topic", "delete", "orders", "none", "--yes", b}, "nothing was deleted",
		`"none" does not exist`)
	expectRun(t, cli.ExitUsage, "", []string{"topic", "delete", "orders", b},
		"to permanently delete orders (0 records), pass --yes")
	expectRun(t, cli.ExitNotFound, "", []string{"produce", "orders", "x", "-p", "9", b},
		"orders has no partition 9 (partition count: 3)")
	got := expectRun(t, cli.ExitRejected, "", []string{"produce", "no such", "x", b}, "1 to 249 of")
	if got.out != "" {
		t.Errorf("failed command wrote %q to standard output", got.out)
	}
}

// TestTopicCreateConfigFlag checks that "topic create --config" accepts both a context file and name=value.
func TestTopicCreateConfigFlag(t *testing.T) {
	file := filepath.Join(t.TempDir(), "contexts.toml")
	tests := map[string]struct {
		args    []string
		environ []string
		file    string
		set     []string
	}{
		"file_first":       {[]string{"--config", file, "topic", "create", "t"}, nil, file, nil},
		"file_last":        {[]string{"topic", "create", "t", "--config=" + file}, nil, file, nil},
		"path_with_equals": {[]string{"topic", "create", "t", "--config", "./a=b"}, nil, "./a=b", nil},
		"both": {
			[]string{"--config", file, "topic", "create", "t", "--config", "a=1", "-c", "b=2", "--set", "c="},
			nil,
			file,
			[]string{"a=1", "b=2", "c="},
		},
		"environment": {
			[]string{"topic", "create", "t", "--config", "a=1"},
			[]string{"FELIX_CLI_CONFIG=" + file},
			file,
			[]string{"a=1"},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			a := &app{&cli.App{Proc: cli.Process{Environ: tt.environ}}}
			root := a.root()
			create, rest, err := root.Find(tt.args)
			if err != nil {
				t.Fatal(err)
			}
			if err := create.ParseFlags(rest); err != nil {
				t.Fatal(err)
			}
			_ = a.ResolveSettings(create) // fails because the file does not exist
			set := create.Flags().Lookup("set").Value.String()
			if a.ConfigPath != tt.file || set != strings.Join(tt.set, ",") {
				t.Errorf("got file %q and %v, want %q and %v", a.ConfigPath, set, tt.file, tt.set)
			}
		})
	}
	expectRun(t, cli.ExitUsage, "", []string{"topic", "create", "t", "--set", "x"}, "expected name=value")
	expectRun(t, cli.ExitUsage, "", []string{"--config", file, "topic", "create", "t"}, "context file")
}

func TestTopicCommandsAgreeAcrossEndpoints(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	s := newServer(t)
	control := []string{
		"--controlplane-url=http://" + s.Addrs().API, "--controlplane-token-file=" + s.devDir() + "/api-token",
	}
	for name, flags := range map[string][]string{
		"kafka": {"-b", s.Addrs().Kafka}, "control": control, "both": {s.configFlag()},
		"no_listener": append([]string{"-b", unusedAddr}, control...),
	} {
		t.Run(name, func(t *testing.T) {
			run := runner(t, append(flags, "-n", name)...)
			run(cli.ExitOK, "stream create t --shards 3 --replication 1 --retention-secs 25h", name+".t", "created")
			run(cli.ExitOK, "topic create t --partitions 3 --replicas 1 -c retention.ms=90000000", "exists")
			run(cli.ExitRejected, "topic create t -p 2", "partitions is 3 (requested 2)")
			run(cli.ExitOK, "stream ls", name+".t  3")
			run(cli.ExitOK, "stream info t", "25 h, set on topic", "consistency  leader")
			run(cli.ExitOK, "stream set t --retention-bytes 1GiB --consistency quorum")
			run(cli.ExitOK, "topic set t --retention-secs default", "7 d, cluster default")
			run(cli.ExitOK, "topic config t", "7 d, cluster default", "1 GiB per partition, set on topic", "quorum")
			runner(t, s.configFlag())(cli.ExitOK, "topic add-partitions "+name+".t --num 1 --yes")
			run(cli.ExitUsage, "stream rm t", "permanently delete "+name+".t")
			run(cli.ExitOK, "stream rm t --yes", "deleted")
			run(cli.ExitNotFound, "stream show t", "topic create "+name+".t")
		})
	}
}

func TestTopicCommandsShowAPendingConsistencyLevel(t *testing.T) {
	t.Parallel()
	run := runner(t, fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/streams/two") {
			http.NotFound(w, r)
			return
		}
		_, _ = w.Write([]byte(`{"tenant_id":"t","namespace":"default","stream":"two","shards":3,"replication_factor":2,
			"durable":true,"consistency":"Quorum","shards_at_former_level":2}`))
	})...)
	for _, command := range []string{"topic set two --consistency quorum", "topic describe two", "topic config two"} {
		run(cli.ExitOK, command, "leader still applies on 2 of 3 partitions, until a majority")
	}
}

func TestInMemoryTopicUsesOnlyItsOwnControlAPI(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "topic create live.cars --durable=false", "created")
	run(cli.ExitOK, "topic create live.cars --durable=false", "exists")
	run(cli.ExitRejected, "topic create live.cars", "durable is false")
	run(cli.ExitOK, "topic list", "live.cars", "in memory")
	run(cli.ExitOK, "topic describe live.cars", "node-1")
	run(cli.ExitRejected, "topic trim live.cars --before end", "is in memory")
	second := newServer(t)
	other := second.brokersFlag() + " --token-file " + second.devDir() + "/token"
	run(cli.ExitNotFound, "topic delete live.cars --yes "+other)
	run(cli.ExitUsage, "topic create more --durable=false "+other, "requires the control API")
	run(cli.ExitOK, "topic delete live.cars --yes", "deleted")
}

func TestRetentionOnACompactedTopicIsReportedAsIneffective(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	for _, line := range []string{
		"topic create t -c cleanup.policy=compact --retention-secs 1h", "stream set t --retention-bytes 1GB",
		"topic config t --set retention.ms=5000",
		"topic set t -c segment.ms=60000 --unset retention.ms --replication 1",
		"topic set t --retention-secs 2h --controlplane-url=http://" + s.Addrs().API,
	} {
		run(cli.ExitOK, line, "have no effect")
	}
	run(cli.ExitOK, "produce t v --key k")
	run(cli.ExitRejected, "topic trim t --before end --yes", "cleanup.policy")
}

func TestAddPartitionsAsksBeforeMetadataVersion4(t *testing.T) {
	for version, status := range map[int64]int{3: cli.ExitUsage, 4: cli.ExitOK} {
		c := newFakeCluster(t)
		client := c.client()
		versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), client)
		client.Close()
		testutil.Must(t, err)
		c.ControlKey(int16(kmsg.ApiVersions), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			resp := *versions
			resp.Version, resp.FinalizedFeaturesEpoch = req.GetVersion(), version
			return &resp, nil, true
		})
		run := runner(t, c.flag)
		if status == cli.ExitOK {
			run(status, "topic add-partitions orders --count 4", "4 partitions")
			continue
		}
		run(status, "topic add-partitions orders --count 4",
			"stored twice", "ordered queue", "state of commits", "--yes")
		run(cli.ExitOK, "topic add-partitions orders --count 4 --yes", "4 partitions")
	}
}

func TestAddPartitionsAndTrim(t *testing.T) {
	t.Parallel()
	run := runner(t, newServer(t).brokersFlag())
	run(cli.ExitOK, "topic create t")
	run(cli.ExitUsage, "topic add-partitions t --count 3 --num 1")
	run(cli.ExitOK, "topic add-partitions t --count 2", "2 partitions", "keys may move")
	run(cli.ExitRejected, "topic add-partitions t --count 2", "already has")
	run(cli.ExitOK, "topic add-partitions t --num 1", "3 partitions")
	for _, record := range []string{"a -p0", "b -p0", "c -p0", "d -p1"} {
		run(cli.ExitOK, "produce t "+record)
	}
	run(cli.ExitUsage, "topic trim t --yes", "--before")
	run(cli.ExitRejected, "topic trim t --before 2 --yes", "partition 1 of t ends at offset 1")
	run(cli.ExitNotFound, "topic trim t --before 2 -p 9 --yes")
	run(cli.ExitOK, "topic trim t --before 1h", "no records")
	run(cli.ExitOK, "topic trim t --before 2001-01-31T02:00+0200", "before 2001-01-31 00:00:00 UTC")
	run(cli.ExitUsage, "topic trim t --before @1767225600 --yes", "append 000")
	run(cli.ExitUsage, "group reset-offsets g --topic t --to-datetime 1767225600", "append 000")
	run(cli.ExitOK, "group reset-offsets g --topic t --to-datetime 2001-01-31", "after 2001-01-31 00:00:00 UTC")
	run(cli.ExitOK, "topic trim-prefix t --before 2 --partition 0 --yes", "trimmed")
	run(cli.ExitUsage, "topic trim t --before end",
		"offsets 2 to 2 of partition 0, offsets 0 to 0 of partition 1 from t")
	run(cli.ExitOK, "topic trim t --before 2200-01-01T00:00:00Z --yes", "trimmed")
	run(cli.ExitUsage, "topic delete t", "(0 records)")
}

func TestTokenOfAnotherTenantNeverDeletesTheAnonymousTenantsTopic(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.brokersFlag())
	run(cli.ExitOK, "topic create orders")
	token := mintToken(t, s.devDir(), func(c *auth.Claims) { c.Tenant = "acme" }, "tenant.manage:tenant:acme")
	run(cli.ExitRejected, "topic rm orders -y --controlplane-url=http://"+s.Addrs().API+" --controlplane-token="+token)
	run(cli.ExitOK, "topic describe orders")
}
