package tour

import (
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

const schemasPrelude = `make run
export PATH="$PWD/bin:$PATH"
pip() { :; }
python3() { "$ROOT/compat/.cache/venv/bin/python" "$@"; }
`

func TestSchemaGuideWorks(t *testing.T) {
	page := testutil.ReadFile(t, "../../docs/guides/schemas.md")
	page = regexp.MustCompile("(?s)```python\n(.*?)```").ReplaceAllString(page, "```sh\ncat >producer.py <<'EOF'\n${1}EOF\n```")
	// The node imports its own registry. The tests of felixctl use a second one.
	out := run(t, schemasPrelude+scriptOf(strings.ReplaceAll(page, "old-registry", "127.0.0.1")))
	for _, want := range []string{
		`{"item":"tea"}`, "version 2 of orders-value", `"count":2`, "FULL", "2 already present",
		"the value has no schema ID, but orders requires one of the subject orders-value", "1 since the brokers started",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in the output", want)
		}
	}
}
