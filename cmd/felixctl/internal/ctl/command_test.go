package ctl

import (
	"bytes"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// @ holds the exit status, standard output and standard error of one felixctl run.
type runResult struct {
	status   int
	out, err string
}

func runCtl(t *testing.T, in string, env []string, args ...string) runResult {
	t.Helper()
	var out, errs bytes.Buffer
	status := Main(t.Context(), Process{Args: args, Environ: env, In: strings.NewReader(in), Out: &out, Err: &errs})
	return runResult{status: status, out: out.String(), err: errs.String()}
}

// @ returns a loopback address on which nothing is listening.
func unusedAddr(t *testing.T) string {
	t.Helper()
	var lc net.ListenConfig
	ln, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := ln.Addr().String()
	if err := ln.Close(); err != nil {
		t.Fatal(err)
	}
	return addr
}

func TestUsageErrors(t *testing.T) {
	tests := []struct {
		name string
		args []string
		want string
	}{
		{"unknown_flag", []string{"topic", "list", "--nope"}, "unknown flag: --nope (see felixctl topic list --help)"},
		{"unknown_command", []string{"topc"}, "unknown command"},
		{"near_command", []string{"topc"}, "did you mean topic?"},
		{"near_subcommand", []string{"topic", "lst"}, "did you mean list?"},
		{"value_as_argument", []string{"topic", "config", "t", "retention.ms=1000"}, "--set retention.ms=1000"},
		{"no_topic", []string{"consume"}, "is missing: felixctl "},
		{"bad_output", []string{"topic", "list", "-o", "xml"}, "must be table or json"},
		{"bad_brokers", []string{"topic", "list", "--brokers", "here:there"}, "expected host:port"},
		{"half_a_login", []string{"topic", "list", "--tenant", "acme"}, "omit them if the listener does not use SASL"},
		{"bad_config", []string{"topic", "create", "t", "--set", "x"}, "expected name=value"},
		{"bad_position", []string{"consume", "t", "--from", "noon"}, "invalid position"},
		{"bad_format", []string{"consume", "t", "--format", "%x"}, "unknown"},
		{"help_for_nothing", []string{"help", "stream", "lst"}, "unknown command \"lst\" for \"felixctl stream\": did you mean"},
		{"empty_name", []string{"stream", "rm", "a", "", "--yes"}, "NAME is empty"},
		{"two_tokens", []string{"pub", "s", "m", "--token", "x", "--token-file", "y"}, "mutually exclusive"},
		{"two_outputs", []string{"topic", "list", "-o", "table", "--json"}, "mutually exclusive"},
		{"token_and_file", []string{"token", "show", "file", "--token", "x"}, "FILE cannot be combined"},
		{"truth_apart", []string{"stream", "create", "s", "--durable", "false"}, "--flag=false"},
		{"two_forms", []string{"consume", "t", "--format", "%s", "-o", "json"}, "mutually exclusive"},
		{"empty_key_and_delim", []string{"produce", "t", "--key", "", "--key-delim", ":"}, "mutually exclusive"},
		{"namespace_of_a_topic", []string{"consume", "orders", "-n", "shop"}, "as in shop.orders"},
		{"bad_acks", []string{"produce", "t", "m", "--acks", "2"}, "one of all, 1, 0"},
		{"bad_codec", []string{"produce", "t", "m", "-z", "rar"}, "one of none"},
		{"message_and_file", []string{"produce", "t", "m", "--file", "f"}, "MESSAGE argument cannot be combined"},
		{"null_without_key", []string{"produce", "t", "--null"}, "--key"},
		{"set_and_unset", []string{"topic", "config", "t", "--set", "a=1", "--unset", "a"}, "not also passed to --set"},
		{"ca_missing", []string{"topic", "list", "--ca-file", "/none.pem"}, "--ca-file"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := runCtl(t, "", nil, tt.args...)
			if got.status != exitUsage || got.out != "" || !strings.Contains(got.err, tt.want) {
				t.Errorf("got %+v, want status %d and %q", got, exitUsage, tt.want)
			}
		})
	}
}

func TestUnreachableServer(t *testing.T) {
	addr := unusedAddr(t)
	for _, args := range [][]string{{"topic", "list"}, {"produce", "t", "m"}, {"consume", "t"}, {"topic", "delete", "t", "--yes"}} {
		t.Run(args[0], func(t *testing.T) {
			got := runCtl(t, "", []string{"FELIX_BROKERS=" + addr}, args...)
			if got.status != exitUnreachable || !strings.Contains(got.err, addr) || !strings.Contains(got.err, "felix serve") {
				t.Errorf("got %+v, want status %d, the address and a hint", got, exitUnreachable)
			}
		})
	}
	wantErrorJSON(t, runCtl(t, "", nil, "topic", "list", "--brokers", addr, "-o", "json"), exitUnreachable)
	wantErrorJSON(t, runCtl(t, "", nil, "topic", "list", "--nope", "-o", "json"), exitUsage)
	wantErrorJSON(t, runCtl(t, "", nil, "topic", "list", "--nope", "--json"), exitUsage)
}

func TestTokenStaysOutOfHelp(t *testing.T) {
	got := runCtl(t, "", []string{"FELIX_AUTH_TOKEN=hunter2", "FELIX_AUTH_TENANT=acme"}, "topic", "list", "--help")
	if got.status != exitOK || strings.Contains(got.out+got.err, "hunter2") {
		t.Errorf("got %+v, want help without the token", got)
	}
}

func TestCompletionScripts(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if got := runCtl(t, "", nil, "completion", shell); got.status != exitOK || !strings.Contains(got.out, "felixctl") {
			t.Errorf("%s: got status %d", shell, got.status)
		}
	}
}

func TestVersion(t *testing.T) {
	expectRun(t, exitOK, "", []string{"version"}, "felixctl "+Version)
	expectRun(t, exitOK, "", []string{"version", "-o", "json"}, `"version": "`+Version+`"`)
}

func TestParseSeeds(t *testing.T) {
	for list, want := range map[string]string{
		"localhost": "localhost:9092", "a:1, b": "a:1 b:9092", "::1": "[::1]:9092", "[::1]": "[::1]:9092", "[::1]:5": "[::1]:5",
		"": "", "a:b:c": "", "a:": "", "a,": "", ":9092": "", "a:0": "", "a:70000": "",
	} {
		got, err := parseSeeds(list, kafkaPort)
		if strings.Join(got, " ") != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %v, %v, want %q", list, got, err, want)
		}
	}
}

// @ checks that "topic create --config" accepts both a context file and name=value.
func TestTopicCreateConfigFlag(t *testing.T) {
	file := filepath.Join(t.TempDir(), "contexts.toml")
	tests := map[string]struct {
		args    []string
		environ []string
		file    string
		set     topicConfigs
	}{
		"file_first":  {[]string{"--config", file, "topic", "create", "t"}, nil, file, nil},
		"file_last":   {[]string{"topic", "create", "t", "--config=" + file}, nil, file, nil},
		"odd_file":    {[]string{"topic", "create", "t", "--config", "./a=b"}, nil, "./a=b", nil},
		"both":        {[]string{"--config", file, "topic", "create", "t", "--config", "a=1", "-c", "b=2", "--set", "c="}, nil, file, topicConfigs{"a=1", "b=2", "c="}},
		"environment": {[]string{"topic", "create", "t", "--config", "a=1"}, []string{"FELIX_CLI_CONFIG=" + file}, file, topicConfigs{"a=1"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			a := &app{proc: Process{Environ: tt.environ}}
			root := a.root()
			create, rest, err := root.Find(tt.args)
			if err != nil {
				t.Fatal(err)
			}
			if err := create.ParseFlags(rest); err != nil {
				t.Fatal(err)
			}
			_ = a.resolveSettings(create) // fails because the file does not exist
			set, ok := create.Flags().Lookup("set").Value.(*topicConfigs)
			if !ok || a.configPath != tt.file || !slices.Equal(*set, tt.set) {
				t.Errorf("got file %q and %v, want %q and %v", a.configPath, set, tt.file, tt.set)
			}
		})
	}
	expectRun(t, exitUsage, "", []string{"topic", "create", "t", "--set", "x"}, "expected name=value")
	expectRun(t, exitUsage, "", []string{"--config", file, "topic", "create", "t"}, "context file")
}

// @ checks that subcommand help lists only the command's own flags and points to felixctl --help.
func TestHelpOmitsGlobalFlags(t *testing.T) {
	for _, tt := range []struct {
		args          []string
		with, without string
	}{
		{[]string{"--help"}, "--controlplane-url", "felixctl --help"},
		{[]string{"pub", "--help"}, "--key-delim", "--controlplane-url"},
		{[]string{"help", "pub"}, "felixctl --help", "--controlplane-url"},
		{[]string{"stream", "ls", "--help"}, "--namespace", "--controlplane-url"},
		{[]string{"stream"}, "felixctl --help", "--controlplane-url"},
	} {
		if got := expectRun(t, exitOK, "", tt.args, tt.with); strings.Contains(got.out, tt.without) || got.err != "" {
			t.Errorf("%v: got %s%s, want it without %s", tt.args, got.out, got.err, tt.without)
		}
	}
}

// @ checks for exactly one warning when a SASL token would go to a remote host without TLS.
func TestClearTextTokenWarning(t *testing.T) {
	login := []string{"topic", "list", "--tenant=acme", "--token=hunter2"}
	for name, tt := range map[string]struct {
		args  []string
		warns int
	}{
		"away":       {append(login, "--brokers=127.0.0.1,a.example,b.example:1"), 1},
		"here":       {append(login, "--brokers=127.0.0.1,[::1]:9,localhost"), 0},
		"tls":        {append(login, "--brokers=a.example", "--tls"), 0},
		"no_login":   {[]string{"topic", "list", "--brokers=a.example"}, 0},
		"to_program": {append(login, "--brokers=a.example", "--json"), 1},
	} {
		t.Run(name, func(t *testing.T) {
			var errs strings.Builder
			a := &app{proc: Process{Err: &errs}}
			list, rest, err := a.root().Find(tt.args)
			if err != nil {
				t.Fatal(err)
			}
			if err := list.ParseFlags(rest); err != nil {
				t.Fatal(err)
			}
			if err := a.resolveSettings(list); err != nil {
				t.Fatal(err)
			}
			if got := errs.String(); strings.Count(got, "in clear text") != tt.warns || strings.Contains(got, "hunter2") {
				t.Errorf("got %q, want %d warnings", got, tt.warns)
			}
		})
	}
}
