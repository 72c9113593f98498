package ctl

import (
	"context"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestUsageErrors(t *testing.T) {
	tests := []struct {
		name string
		args []string
		want string
	}{
		{"unknown_flag", []string{"topic", "list", "--nope"}, "unknown flag: --nope (see felixctl topic list --help)"},
		{"unknown_command", []string{"topc"}, "unknown command"},
		{"misspelled_command", []string{"topc"}, "did you mean topic?"},
		{"misspelled_subcommand", []string{"topic", "lst"}, "did you mean list or set?"},
		{"value_as_argument", []string{"topic", "config", "t", "retention.ms=1000"}, "--set retention.ms=1000"},
		{"no_topic", []string{"consume"}, "is missing: felixctl "},
		{"bad_output", []string{"topic", "list", "-o", "xml"}, "must be table or json"},
		{"bad_brokers", []string{"topic", "list", "--brokers", "here:there"}, "expected host:port"},
		{
			"tenant_without_token",
			[]string{"topic", "list", "--tenant", "acme"},
			"omit them if the listener does not use SASL",
		},
		{"bad_config", []string{"topic", "create", "t", "--set", "x"}, "expected name=value"},
		{"bad_position", []string{"consume", "t", "--from", "noon"}, "invalid position"},
		{"bad_format", []string{"consume", "t", "--format", "%x"}, "unknown"},
		{
			"help_for_unknown_command",
			[]string{"help", "stream", "lst"},
			"unknown command \"lst\" for \"felixctl topic\": did you mean",
		},
		{"empty_name", []string{"stream", "rm", "a", "", "--yes"}, "NAME is empty"},
		{"two_tokens", []string{"pub", "s", "m", "--token", "x", "--token-file", "y"}, "mutually exclusive"},
		{"two_outputs", []string{"topic", "list", "-o", "table", "--json"}, "mutually exclusive"},
		{"token_and_file", []string{"token", "show", "file", "--token", "x"}, "FILE cannot be combined"},
		{"bool_value_as_argument", []string{"stream", "create", "s", "--durable", "false"}, "--durable=false"},
		{"conflicting_formats", []string{"consume", "t", "--format", "%s", "-o", "json"}, "mutually exclusive"},
		{"empty_key_and_delim", []string{"produce", "t", "--key", "", "--key-delim", ":"}, "mutually exclusive"},
		{"bad_acks", []string{"produce", "t", "m", "--acks", "2"}, "one of all, 1, 0"},
		{"bad_codec", []string{"produce", "t", "m", "-z", "rar"}, "one of none"},
		{"message_and_file", []string{"produce", "t", "m", "--file", "f"}, "MESSAGE argument cannot be combined"},
		{"null_without_key", []string{"produce", "t", "--null"}, "--key"},
		{"set_and_unset", []string{"topic", "config", "t", "--set", "a=1", "--unset", "a"}, "two flags change"},
		{"ca_missing", []string{"topic", "list", "--ca-file", "/none.pem"}, "--ca-file"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := runCtl(t, "", nil, tt.args...)
			if got.status != cli.ExitUsage || got.out != "" || !strings.Contains(got.err, tt.want) {
				t.Errorf("got %+v, want status %d and %q", got, cli.ExitUsage, tt.want)
			}
		})
	}
}

func TestUnreachableServer(t *testing.T) {
	addr := unusedAddr
	for _, args := range [][]string{{"topic", "list"}, {"produce", "t", "m"}, {"consume", "t"}, {"topic", "delete", "t", "--yes"}} {
		t.Run(args[0], func(t *testing.T) {
			got := runCtl(t, "", []string{"FELIX_BROKERS=" + addr}, args...)
			if got.status != cli.ExitUnreachable || !strings.Contains(got.err, addr) ||
				!strings.Contains(got.err, "felix serve") {
				t.Errorf("got %+v, want status %d, the address and a hint", got, cli.ExitUnreachable)
			}
		})
	}
	wantErrorJSON(t, runCtl(t, "", nil, "topic", "list", "--brokers", addr, "-o", "json"), cli.ExitUnreachable)
	wantErrorJSON(t, runCtl(t, "", nil, "topic", "list", "--nope", "-o", "json"), cli.ExitUsage)
	wantErrorJSON(t, runCtl(t, "", nil, "topic", "list", "--nope", "--json"), cli.ExitUsage)
}

func TestTokenStaysOutOfHelp(t *testing.T) {
	got := runCtl(t, "", []string{"FELIX_AUTH_TOKEN=hunter2", "FELIX_AUTH_TENANT=acme"}, "topic", "list", "--help")
	if got.status != cli.ExitOK || strings.Contains(got.out+got.err, "hunter2") {
		t.Errorf("got %+v, want help without the token", got)
	}
}

func TestVersion(t *testing.T) {
	expectRun(t, cli.ExitOK, "", []string{"version"}, "felixctl "+cli.Version)
	expectRun(t, cli.ExitOK, "", []string{"version", "-o", "json"}, `"version": "`+cli.Version+`"`)
}

// TestHelpOmitsGlobalFlags checks that subcommand help lists only the command's own flags and points to felixctl
// --help.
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
		if got := expectRun(t, cli.ExitOK, "", tt.args, tt.with); strings.Contains(got.out, tt.without) ||
			got.err != "" {
			t.Errorf("%v: got %s%s, want it without %s", tt.args, got.out, got.err, tt.without)
		}
	}
}

func TestUnresponsiveServer(t *testing.T) {
	addr := unresponsiveAddr(t)
	for _, args := range [][]string{{"topic", "list"}, {"produce", "t", "m"}, {"consume", "t"}, {"topic", "delete", "t", "--yes"}} {
		t.Run(args[0]+args[1], func(t *testing.T) {
			expectRun(t, cli.ExitUnreachable, "", append(args, "--timeout", "100ms", "--brokers", addr),
				"no response from the server at "+addr+" within 100ms")
		})
	}
}

func TestInterruptExitStatus(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	errs := newSyncBuffer()
	status := Main(ctx, cli.Process{Args: []string{"topic", "list", "--brokers", unresponsiveAddr(t)}, In: strings.NewReader(""), Out: newSyncBuffer(), Err: errs})
	if status != cli.ExitInterrupted || errs.String() != "felixctl: interrupted\n" {
		t.Errorf("got status %d and %q", status, errs)
	}
}

func TestCommandsThatWriteFilesAreRecognized(t *testing.T) {
	root := (&app{&cli.App{}}).root()
	for args, want := range map[string]bool{
		"backup list d": false, "backup verify d": false, "context ls": false, "backup create d": true,
		"backup prune d": true, "context add c": true, "context use c": true, "context rm c": true, "login": true,
	} {
		if cmd, _, _ := root.Find(strings.Fields(args)); writesFiles(cmd) != want {
			t.Errorf("felixctl %s: want %v", args, want)
		}
	}
}
