package version

import (
	"regexp"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestChangelogAndChartNameTheRelease(t *testing.T) {
	heading := strings.Replace(Release, "-dev", " (in development)", 1)
	if _, sections, _ := strings.Cut(testutil.ReadFile(t, "../../CHANGELOG.md"), "\n## "); !strings.HasPrefix(sections, heading+"\n") {
		t.Errorf("the changelog does not start with the section %s", heading)
	}
	for _, c := range []struct{ file, pattern string }{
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

func TestGoInstallReportsTheCommit(t *testing.T) {
	const untagged = "v0.4.1-0.20270108172700-1a2b3c4d5e6f"
	felix := func(version string) debug.Module { return debug.Module{Path: modulePath, Version: version} }
	app := debug.Module{Path: "example.com/app", Version: "v0.0.0-20270101000000-ffffffffffff"}
	replaced := felix(untagged)
	replaced.Replace = &debug.Module{Path: "../felix", Version: "(devel)"}
	for name, c := range map[string]struct {
		info *debug.BuildInfo
		want string
	}{
		"a commit":             {&debug.BuildInfo{Main: felix(untagged)}, "1a2b3c4d"},
		"a changed checkout":   {&debug.BuildInfo{Main: felix(untagged + "+dirty")}, "1a2b3c4d-dirty"},
		"a tag":                {&debug.BuildInfo{Main: felix("v0.4.0")}, ""},
		"no repository":        {&debug.BuildInfo{Main: felix("(devel)")}, ""},
		"an embedded node":     {&debug.BuildInfo{Main: app, Deps: []*debug.Module{new(felix(untagged))}}, "1a2b3c4d"},
		"a replaced module":    {&debug.BuildInfo{Main: app, Deps: []*debug.Module{&replaced}}, ""},
		"no build information": {nil, ""},
	} {
		if got := moduleCommit(c.info); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
