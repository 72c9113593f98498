package archtest

import (
	"fmt"
	"path"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestFewPackagesAreCompiledAgainForTests(t *testing.T) {
	testutil.SlowWithRace(t)
	const limit = 10
	sources, err := load(moduleRoot(t))
	testutil.Must(t, err)
	again, total := recompiled(sources), 0
	for _, packages := range again {
		total += len(packages)
	}
	if total > limit {
		t.Errorf("go test compiles %d packages again, and the limit is %d: move tests that start nodes into a "+
			"subdirectory named integration: %v", total, limit, again)
	}
}

func TestOnlyDependantsOfAPackageWithInternalTestsAreCompiledAgain(t *testing.T) {
	var sources []source
	for name, text := range map[string]string{
		"low/low.go":           `package low`,
		"low/internal_test.go": `package low`,
		"low/external_test.go": `package low_test; import "` + Module + `/top"`,
		"mid/mid.go":           `package mid; import "` + Module + `/low"`,
		"mid/external_test.go": `package mid_test; import "` + Module + `/top"`,
		"other/other.go":       `package other`,
		"top/top.go":           `package top; import ("` + Module + `/mid"; "` + Module + `/other")`,
	} {
		s, err := parse(path.Dir(name), path.Base(name), text)
		testutil.Must(t, err)
		sources = append(sources, s)
	}
	if got, want := fmt.Sprint(recompiled(sources)), "map[low:[mid top]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
