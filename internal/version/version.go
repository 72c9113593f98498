package version

import (
	"cmp"
	"regexp"
	"runtime/debug"
	"strings"
)

// Release is the version of this source tree, which ends in "-dev" between releases. The Makefile reads it from this
// file.
const Release = "0.5.0-dev"

const modulePath = "github.com/felixlog/felix"

// commit is set by the Makefile at link time.
var commit string

// String returns Release, followed by the commit if it is known, as in "1.2.3+1a2b3c4d".
func String() string {
	info, _ := debug.ReadBuildInfo()
	if c := cmp.Or(commit, moduleCommit(info)); c != "" {
		return Release + "+" + c
	}
	return Release
}

// pseudoVersion matches the end of the version that Go gives a commit without a tag.
// See https://go.dev/ref/mod#pseudo-versions.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{8})[0-9a-f]{4}(\+dirty)?$`)

// moduleCommit returns the commit that the go command has recorded for this module, in the Makefile's form. It returns
// "" if there is none, as for a tagged release. The module is a dependency in a program that embeds a node.
func moduleCommit(info *debug.BuildInfo) string {
	if info == nil {
		return ""
	}
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if m.Path != modulePath {
			continue
		}
		if match := pseudoVersion.FindStringSubmatch(cmp.Or(m.Replace, m).Version); match != nil {
			return match[1] + strings.Replace(match[2], "+", "-", 1)
		}
	}
	return ""
}
