package tour

import (
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestCacheGuideWorks(t *testing.T) {
	page := testutil.ReadFile(t, "../../docs/guides/cache.md")
	program := testutil.ReadFile(t, "../../client/examples/cache/main.go")
	var script strings.Builder
	for _, m := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(page, -1) {
		if m[1] == "sh" {
			script.WriteString(m[2])
		} else if !strings.Contains(program, m[2]) {
			t.Errorf("the example program lacks %s", m[2])
		}
	}
	out := run(t, "make run\nexport PATH=\"$PWD/bin:$PATH\"\n"+strings.NewReplacer(
		"bin/felixctl cache watch", "# never ends:",
		"go run ./client/examples/cache", `HOME=$BUILD_HOME go -C "$ROOT" build -o "$PWD/example" ./client/examples/cache; ./example 2>&1`,
	).Replace(script.String()))
	for _, want := range []string{"session cart=3 expires in 30m0s", "fencing token", "allowed: true, 0 left", "allowed: false"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
}
