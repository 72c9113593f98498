package tour

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

func TestMain(m *testing.M) {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		return
	}
	if err := netns.Isolate(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

// prelude stands in for the reader's other terminals.
const prelude = `set -eE
trap 'echo "failed: $BASH_COMMAND"; tail node.log' ERR
stop() { if [[ $node ]]; then kill $node 2>/dev/null || true; wait $node || true; fi; }
trap stop EXIT
start() {
  stop; rm -f ready
  bin/felix "$@" --ready-file ready >>node.log 2>&1 & node=$!
  until [[ -e ready ]]; do kill -0 $node; sleep 0.05; done
}
make() { case $1 in run) start serve ;; cluster) start cluster --nodes 3 ;; test) ;; *) false ;; esac; }
docker() { :; } # compat/deploy runs the container
hello() {
  HOME=$BUILD_HOME go -C "$ROOT" build -o "$PWD/hello" "$PWD/hello.go"
  ./hello >hello.log 2>&1 &
  until grep ' exit$' hello.log; do kill -0 $! || { cat hello.log; false; }; sleep 0.05; done
  kill $!
}
`

var (
	codeBlock = regexp.MustCompile("(?s)```(sh|go)\n(.*?)```")
	topicName = regexp.MustCompile(`\b(greetings|orders|clicks|positions)\b`)
)

// scriptOf joins a page's shell and Go blocks, and adds the steps that the page describes in prose.
func scriptOf(page string) string {
	var script strings.Builder
	for _, m := range codeBlock.FindAllStringSubmatch(page, -1) {
		block := m[2]
		switch {
		case m[1] == "go":
			block = "cat >hello.go <<'EOF'\n" + block + "EOF\nhello\n"
		case strings.HasPrefix(block, "kill -9"):
			block += "make run\n"
		}
		script.WriteString(strings.ReplaceAll(block, " -G ", " -e -G ")) // instead of Ctrl-C
	}
	return script.String()
}

func TestPagesWorkWithPlainAndDottedNames(t *testing.T) {
	for page, outputs := range map[string][]string{
		"README.md":           {"one coffee\n", "hello 2\nhello 3\n", `"duplicate":true`, "the value has no schema ID", "online"},
		"docs/guides/tour.md": {"anna ordered 1 cake", "\n1 scone\n", "  cart\n", "in memory", "online", "deleted"},
	} {
		text, err := os.ReadFile("../../" + page)
		if err != nil {
			t.Fatal(err)
		}
		for style, name := range map[string]string{"plain": "$1", "dotted": "cafe.$1.v1"} {
			t.Run(filepath.Base(page)+"/"+style, func(t *testing.T) {
				out := run(t, topicName.ReplaceAllString(scriptOf(string(text)), name))
				for _, want := range outputs {
					if !strings.Contains(out, want) {
						t.Errorf("no %q in the output", want)
					}
				}
			})
		}
	}
}

func TestArchiveREADMENeedsNoClone(t *testing.T) {
	text, err := exec.Command("../../deploy/release/readme.sh", "1.2.3", "registry.example.com/felix").Output()
	if err != nil {
		t.Fatal(err)
	}
	readme := string(text)
	for _, link := range regexp.MustCompile(`\]\((.*?)\)`).FindAllStringSubmatch(readme, -1) {
		isPage := !strings.HasSuffix(link[1], "/issues") && link[1] != "https://github.com/GetFelix/felix"
		if isPage && !regexp.MustCompile(`^https://\S+/(blob|raw)/v1\.2\.3/[^:]+$`).MatchString(link[1]) {
			t.Errorf("the link %s does not lead to the release's tag", link[1])
		}
	}
	if found := regexp.MustCompile("(?m)(^|`)(make |bin/|docker build)|published yet").FindString(readme); found != "" {
		t.Errorf("the README still has %q", found)
	}
	script := strings.ReplaceAll(scriptOf(readme), "./felix ", "start ")
	out := run(t, "ln -s bin/felixctl .\n"+script)
	for _, want := range []string{"hello 2\nhello 3\n", "online"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in the output", want)
		}
	}
}

// run runs a script in a directory that contains only bin, and returns its standard output.
func run(t *testing.T, script string) string { return runAs(t, nil, script) }

// runAs is like run. The script's shell gets the given prefix, which may change its user.
func runAs(t *testing.T, prefix []string, script string) string {
	dir := t.TempDir()
	felix, binaryErr := harness.FelixBinary()
	root, rootErr := filepath.Abs("../..")
	if err := cmp.Or(binaryErr, rootErr, os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o777),
		exec.Command("install", "-D", "-t", filepath.Join(dir, "bin"), felix, felix+"ctl").Run()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	argv := append(prefix, "bash", "-c", prelude+script)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	cmd.Env = []string{"ROOT=" + root, "HOME=" + dir, "BUILD_HOME=" + os.Getenv("HOME")}
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); name == "PATH" || strings.Contains(name, "GO") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.Output()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}
