package ctl

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkacmd"
	"github.com/felixlog/felix/internal/ids"
)

func TestTopicLifecycle(t *testing.T) {
	b := newServer(t).brokersFlag()
	expectRun(t, cli.ExitOK, "", []string{"topic", "list", b}, "NAME")
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "orders", "-p", "3", "-c", "retention.ms=60000", b},
		"orders", "3", "created")
	expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "orders", b}, "--if-not-exists")
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "orders", "--if-not-exists", b}, "exists")
	expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "bad", "-c", "no.such.config=1", b},
		"INVALID_CONFIG")
	expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "many", "-r", "3", b}, "INVALID_REPLICATION_FACTOR")

	list := decode[[]kafkacmd.TopicRow](t, expectRun(t, cli.ExitOK, "", []string{"topic", "list", "-o", "json", b}))
	if len(list) != 1 || list[0].Name != "orders" || list[0].Partitions != 3 || list[0].Replicas != 1 ||
		list[0].Records != 0 {
		t.Errorf("got %+v", list)
	}
	infos := decode[[]kafkacmd.TopicInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", "--json", b}))
	if len(infos) != 1 || len(infos[0].Partitions) != 3 || infos[0].Config["retention.ms"] != "60000" ||
		infos[0].Partitions[2].End != 0 {
		t.Errorf("got %+v", infos)
	}
	expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", b}, "HIGH WATERMARK", "retention.ms=60000")

	expectRun(t, cli.ExitOK, "", []string{"topic", "config", "orders", b}, "retention.ms", "topic")
	expectRun(t, cli.ExitOK, "", []string{"topic", "config", "orders", "--all", b}, "cleanup.policy", "default")
	changes := decode[[]kafkacmd.ConfigChange](t, expectRun(t, cli.ExitOK, "", []string{
		"topic", "config", "orders", "--set", "retention.bytes=1000000", "--unset", "retention.ms", "-o", "json", b,
	}))
	if len(changes) != 2 ||
		changes[0] != (kafkacmd.ConfigChange{Topic: "orders", Name: "retention.bytes", Old: "-1", New: "1000000"}) ||
		changes[1] != (kafkacmd.ConfigChange{
			Topic: "orders", Name: "retention.ms", Old: "60000",
			New: "604800000",
		}) {
		t.Errorf("got %+v", changes)
	}
	expectRun(t, cli.ExitRejected, "", []string{"topic", "config", "orders", "--set", "retention.ms=soon", b},
		"INVALID_CONFIG")

	expectRun(t, cli.ExitUsage, "", []string{"topic", "delete", "orders", b}, "--yes")
	expectRun(t, cli.ExitNotFound, "", []string{"topic", "delete", "none", "--yes", b}, `"none" does not exist`)
	expectRun(t, cli.ExitOK, "", []string{"topic", "delete", "orders", "--yes", b}, "deleted")
	expectRun(t, cli.ExitNotFound, "", []string{"topic", "describe", "orders", b}, "felixctl topic create orders")
	expectRun(t, cli.ExitNotFound, "", []string{"consume", "orders", "--exit", b}, "does not exist")
}

func TestTopicIDsAndServerErrors(t *testing.T) {
	b := newServer(t).brokersFlag()
	id := decode[[]kafkacmd.CreateResult](t,
		expectRun(t, cli.ExitOK, "", []string{"topic", "create", "orders", "-p", "3", "-o", "json", b}))[0].ID
	if _, err := ids.ParseTopicID(id); err != nil {
		t.Errorf("create: %v", err)
	}
	expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", b}, "id     "+id)
	infos := decode[[]kafkacmd.TopicInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"topic", "describe", "orders", "-o", "json", b}))
	rows := decode[[]kafkacmd.TopicRow](t, expectRun(t, cli.ExitOK, "", []string{"topic", "list", "-o", "json", b}))
	if infos[0].ID != id || rows[0].ID != id || len(infos[0].IDBase64) != 22 {
		t.Errorf("topic ID differs between commands: %s, %+v, %+v", id, infos[0], rows[0])
	}

	if got := expectRun(t, cli.ExitRejected, "", []string{"topic", "create", "orders", b}, "failed"); strings.Contains(got.out, " 0 ") {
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
