package ctl

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestCompletionScripts(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if got := runCtl(t, "", nil, "completion", shell); got.status != cli.ExitOK ||
			!strings.Contains(got.out, "felixctl") {
			t.Errorf("%s: got status %d", shell, got.status)
		}
	}
}

func TestCompletions(t *testing.T) {
	for _, shell := range shells {
		expectRun(t, cli.ExitOK, "", []string{"completions", shell}, "felixctl")
	}
	expectRun(t, cli.ExitUsage, "", []string{"completions", "tcsh"}, "one of bash, zsh, fish")
	expectRun(t, cli.ExitUsage, "", []string{"completions"}, "is missing: felixctl completions")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "completions", ""}, "fish\n")
}

// TestBashCompletionIsSelfContained runs the bash completion script without the bash-completion package.
func TestBashCompletionIsSelfContained(t *testing.T) {
	script := expectRun(t, cli.ExitOK, "", []string{"completions", "bash"}).out
	// Directory-only completion would need that package, so --out-dir uses plain file completion.
	expectRun(t, cli.ExitOK, "", []string{"__complete", "man", "--out-dir", ""}, ":0\n")
	for _, tt := range []struct {
		name, line, words string // words is COMP_WORDS, which bash also splits at = and :
		want              string
	}{
		{"command", "felixctl str", "felixctl str", "[felixctl] [__complete] [str]"},
		{"next", "felixctl  stream ", "felixctl stream ''", "[felixctl] [__complete] [stream] []"},
		{"flag", "felixctl --context=de", "felixctl --context = de", "[felixctl] [__complete] [--context=de]"},
		{
			"address", "felixctl --brokers h:1 stream in", "felixctl --brokers h : 1 stream in",
			"[felixctl] [__complete] [--brokers] [h:1] [stream] [in]",
		},
		{"quoted", "felixctl pub 'a b' o", `felixctl pub "'a b'" o`, "[felixctl] [__complete] [pub] [a b] [o]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			call := fmt.Sprintf("%s\nfelixctl() { printf '[%%s] ' felixctl \"$@\" >&3; echo :0; "+
				"}\nCOMP_TYPE=9 COMP_LINE=%q COMP_POINT=%d COMP_WORDS=(%s)\n"+
				"COMP_CWORD=$((${#COMP_WORDS[@]} - 1))\n__start_felixctl 3>&1", script, tt.line, len(tt.line), tt.words)
			cmd := exec.CommandContext(t.Context(), "bash", "--norc", "--noprofile", "-c", call)
			out, err := cmd.CombinedOutput()
			if got := strings.TrimSpace(string(out)); err != nil || got != tt.want {
				t.Errorf("got %s, %v, want %s", got, err, tt.want)
			}
		})
	}
}

func TestResourceCompletion(t *testing.T) {
	c, _ := startDevNode(t)
	for _, name := range []string{"alpha", "beta"} {
		expectRun(t, cli.ExitOK, "", []string{"stream", "create", name, c})
	}
	expectRun(t, cli.ExitOK, "", []string{"__complete", "stream", "info", c, "al"}, "alpha\n")
	if got := expectRun(t, cli.ExitOK, "", []string{"__complete", "stream", "rm", c, "alpha", ""}, "beta\n"); strings.Contains(got.out, "alpha") {
		t.Errorf("got %q", got.out)
	}
	expectRun(t, cli.ExitOK, "", []string{"__complete", "namespace", "rm", c, ""}, "default\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "tenant", "info", c, ""}, "default\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "stream", "info", "alpha", c, "-n", ""}, "default\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "pub", c, "--namespace", "d"}, "default\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "topic", "list", c, "--tenant", ""}, "default\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "node", "info", c, ""}, "node-1\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "shard", "ls", c, "--leader", ""}, "node-1\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "stream", "create", c, "x", "--consistency", ""}, "quorum\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "rbac", "policy", "add", c, "role:x", "stream:a/b/c", ""},
		"stream.publish\n")
	// Completion fails silently if the server is unreachable.
	if got := expectRun(t, cli.ExitOK, "", []string{"__complete", "stream", "info", "--controlplane-url=http://" + unusedAddr, "--controlplane-token=x", "--tenant=t", ""}); strings.Contains(got.out, "refused") {
		t.Errorf("got %+v", got)
	}
}

func TestTopicCompletion(t *testing.T) {
	b := newServer(t).brokersFlag()
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "alpha", "beta", b})
	expectRun(t, cli.ExitOK, "", []string{"__complete", b, "topic", "describe", "al"}, "alpha\n")
	got := expectRun(t, cli.ExitOK, "", []string{"__complete", b, "consume", ""}, "alpha\n", "beta\n")
	if strings.Contains(got.out, "gamma") {
		t.Error("completion offered a nonexistent topic")
	}
}
