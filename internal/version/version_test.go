package version

import (
	"regexp"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestChangelogAndChartNameTheRelease(t *testing.T) {
	for _, c := range []struct{ file, pattern string }{
		{"CHANGELOG.md", `(?m)^## (\d\S*)`},
		{"deploy/helm/felix/Chart.yaml", `(?m)^version: (.*)`},
		{"deploy/helm/felix/Chart.yaml", `(?m)^appVersion: "(.*)"`},
		{"deploy/helm/felix/values.yaml", `/felix:(\S*\w)`},
		{"deploy/README.md", `/felix:(\S*\w)`},
	} {
		match := regexp.MustCompile(c.pattern).FindStringSubmatch(testutil.ReadFile(t, "../../"+c.file))
		if match == nil || match[1] != Release {
			t.Errorf("%s: the first match of %s is %q, want version %s", c.file, c.pattern, match, Release)
		}
	}
}
