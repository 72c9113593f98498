package sqs

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

var pytestResult = regexp.MustCompile(`(?m)^\S+?::(.+?) (?:<- \S+ )?(PASSED|FAILED|ERROR|SKIPPED)`)

func TestMotosTestsPassUnlessListed(t *testing.T) {
	testutil.Slow(t)
	const list, file = "testdata/moto-failures.txt", "tests/test_sqs/test_sqs.py"
	mustFail, deselected := map[string]bool{}, []string{}
	for line := range strings.SplitSeq(testutil.ReadFile(t, list), "\n") {
		if name, ok := strings.CutPrefix(line, "deselect "); ok {
			deselected = append(deselected, "--deselect="+file+"::"+name)
		} else if line != "" && line[0] != '#' {
			mustFail[line] = true
		}
	}
	// Some tests expect the address of moto's own server in a queue's URL.
	const url = "http://localhost:5000"
	node, err := harness.NewFelix(harness.Options{
		Security: harness.Development, FelixFlags: []string{"--http-listen", "127.0.0.1:5000"},
	})
	testutil.Must(t, err)
	testutil.Must(t, node.Start(t.Context()))
	defer func() { testutil.Must(t, node.Stop()) }()

	e := &endpoint{setUp: guideSettings(t, url)}
	out := e.terminal(t).run(fmt.Sprintf(`cd %s
		export TEST_SERVER_MODE=true TEST_SERVER_MODE_ENDPOINT=%s MOTO_CALL_RESET_API=false PYTHONPATH=%s/sqs/python
		%s -m pytest -c /dev/null --rootdir . -p felix_account -p no:cacheprovider -v -rN --tb=line \
			%s %s || [ $? = 1 ]`, installed("moto/source"), url, harness.ModuleDir(), installed("moto/bin/python"),
		strings.Join(deselected, " "), file))

	counts := map[string]int{}
	for _, m := range pytestResult.FindAllStringSubmatch(out, -1) {
		name, outcome := m[1], m[2]
		if outcome == "ERROR" || (outcome == "FAILED") != mustFail[name] {
			t.Errorf("%s: %s, which %s does not expect", name, outcome, list)
		}
		counts[outcome]++
		delete(mustFail, name)
	}
	if len(mustFail) > 0 {
		t.Errorf("these tests did not run: %v", mustFail)
	}
	if t.Logf("%v, and %d deselected", counts, len(deselected)); t.Failed() {
		t.Log(out)
	}
}
