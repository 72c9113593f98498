package main

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

func writeFiles(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPassSurvivesOnlyChangesThatCannotAffectIt(t *testing.T) {
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	repo, err := openRepository(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	git := func(args ...string) string {
		t.Helper()
		out, err := repo.output(t.Context(), "git", append([]string{"-c", "user.name=a", "-c", "user.email=a@example.com"}, args...)...)
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(out)
	}
	writeFiles(t, repo.root, map[string]string{
		"go.mod":                            "module felix\ngo 1.27\n",
		"cmd/felix/main.go":                 `package main; import (_ "felix/console"; _ "felix/replica")`,
		"cmd/felixctl/main.go":              "package main",
		"console/console.go":                "package console\nimport \"embed\"\n//go:embed static\nvar files embed.FS",
		"console/static/help.md":            "embedded",
		"console/static/page.js":            "",
		"replica/replica.go":                "package replica",
		"replica/sim_test.go":               `package replica; import _ "felix/testutil"`,
		"testutil/testutil.go":              "package testutil",
		"compat/go.mod":                     "module felix/compat\ngo 1.27\n",
		"compat/harness/harness.go":         "package harness",
		kindsDir + "cluster/run.go":         `package cluster; import _ "felix/compat/harness"`,
		kindsDir + "cluster/upgrade.go":     "package cluster",
		kindsDir + "cluster/moves.go":       "package cluster",
		kindsDir + "kill/kill.go":           `package kill; import _ "felix/compat/harness"`,
		kindsDir + "simulation/simulate.go": "package simulation",
	})
	git("init")
	git("add", ".")
	git("commit", "-m", "passed")
	passed := git("rev-parse", "--short", "HEAD")
	all := []kind{
		{name: "upgrade", code: inCluster("upgrade")},
		{name: "moves", code: inCluster("moves")},
		{name: "kill", code: inPackage("kill")},
		{name: "sim", code: inPackage("simulation", "./replica")},
	}
	const every = "upgrade moves kill sim"
	inputs, err := repo.inputsOf(t.Context(), all)
	if err != nil {
		t.Fatal(err)
	}
	expectDue := func(change, commit, want string) {
		t.Helper()
		var due []string
		for _, k := range all {
			if !repo.isUnchanged(t.Context(), commit, inputs[k.name].includes) {
				due = append(due, k.name)
			}
		}
		if got := strings.Join(due, " "); got != want {
			t.Errorf("%s: got the due kinds %q, want %q", change, got, want)
		}
	}
	expectCommit := func(change, want string) {
		t.Helper()
		git("add", ".")
		git("commit", "-m", change)
		expectDue(change, passed, want)
		git("reset", "--hard", passed)
	}
	for file, want := range map[string]string{
		"replica/replica.go":                  every,
		"replica/added.go":                    every,
		"cmd/felixctl/main.go":                every,
		"console/static/help.md":              every,
		"console/static/testdata/a_test.go":   every,
		"go.mod":                              every,
		"Makefile":                            every,
		"deploy/release/go-version":           every,
		"compat/install.sh":                   every,
		"compat/clients/sarama/main.go":       every,
		"compat/campaign/kinds.go":            every,
		"compat/campaign/previous-release":    every,
		"unknown/file with spaces":            every,
		"compat/harness/harness.go":           "upgrade moves kill",
		kindsDir + "cluster/run.go":           "upgrade moves",
		kindsDir + "cluster/upgrade.go":       "upgrade",
		kindsDir + "cluster/upgrade_state.go": "upgrade",
		kindsDir + "kill/kill.go":             "kill",
		"replica/sim_test.go":                 "sim",
		"replica/testdata/script.md":          "sim",
		"testutil/testutil.go":                "sim",
		kindsDir + "cluster/moves_test.go":    "",
		kindsDir + "kill/kill_test.go":        "",
		"console/console_test.go":             "",
		"compat/tour/tour.go":                 "",
		"compat/campaign/LEDGER.md":           "",
		"replica/FORMAT.md":                   "",
		"deploy/helm/values.yaml":             "",
	} {
		writeFiles(t, repo.root, map[string]string{file: "changed"})
		expectCommit(file, want)
	}
	git("rm", "console/static/help.md")
	expectCommit("deletion", every)
	git("mv", "replica/replica.go", "replica/replica_test.go")
	expectCommit("rename", every)
	expectDue("no change", passed, "")
	expectDue("dirty build", passed+"-dirty", every)
	writeFiles(t, repo.root, map[string]string{"console/static/new.md": ""})
	expectDue("untracked file", passed, every)

	writeFiles(t, repo.root, map[string]string{kindsDir + "cluster/moves.go": "package cluster; func init() {}"})
	if _, err := repo.inputsOf(t.Context(), all); err == nil || !strings.Contains(err.Error(), "the files of moves") {
		t.Errorf("got %v for a file that affects other kinds", err)
	}
}

func TestEachKindNamesItsCode(t *testing.T) {
	repo, err := openRepository(filepath.Dir(harness.ModuleDir()))
	if err != nil {
		t.Fatal(err)
	}
	inputs, err := repo.inputsOf(t.Context(), kinds)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range kinds {
		entry := reflect.ValueOf(k.run).Pointer()
		source, _ := runtime.FuncForPC(entry).FileLine(entry)
		source = path.Join(campaignDir, source[strings.LastIndex(source, campaignDir)+len(campaignDir):])
		for file, want := range map[string]bool{
			source: true, "log/log.go": true, "httpproto/openapi.yaml": true, "compat/harness/process.go": true,
			kindsDir + "groups/check_test.go": false, kindsDir + "disk/disk.go": k.name == "disk",
			kindsDir + "cluster/upgrade.go": k.name == "upgrade",
		} {
			if got := inputs[k.name].includes(file); got != want {
				t.Errorf("%s depends on %s: got %t, want %t", k.name, file, got, want)
			}
		}
	}
}
