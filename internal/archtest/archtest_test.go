package archtest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

// moduleRoot returns the nearest ancestor directory that contains go.mod.
func moduleRoot(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			t.Fatal("no go.mod above the test")
		}
		dir = parent
	}
}

func TestModuleFollowsRules(t *testing.T) {
	testutil.SlowWithRace(t)
	sources, err := load(moduleRoot(t))
	if err != nil {
		t.Fatal(err)
	}
	if len(sources) < 20 {
		t.Fatalf("found only %d Go files; the module root is probably wrong", len(sources))
	}
	for name, r := range rules {
		t.Run(name, func(t *testing.T) {
			var found []string
			for _, s := range sources {
				found = append(found, r(s)...)
			}
			report(t, found)
		})
	}
	t.Run("package_docs", func(t *testing.T) { report(t, packageDocs(sources)) })
}

// report fails the test once for each rule violation in found.
func report(t *testing.T, found []string) {
	t.Helper()
	slices.Sort(found)
	for _, f := range found {
		t.Error(f)
	}
}

func TestAllowedImportsHaveNoCycles(t *testing.T) {
	for from, allowed := range allowedImports {
		for _, to := range allowed {
			if _, known := allowedImports[to]; !known {
				t.Errorf("%s may import %s, which is not listed", from, to)
			}
			if reaches(to, from, map[string]bool{}) {
				t.Errorf("import cycle between %s and %s", from, to)
			}
		}
	}
}

// reaches reports whether allowedImports lets package from depend on package to, directly or indirectly.
func reaches(from, to string, seen map[string]bool) bool {
	if from == to {
		return true
	}
	if seen[from] {
		return false
	}
	seen[from] = true
	return slices.ContainsFunc(allowedImports[from], func(next string) bool { return reaches(next, to, seen) })
}

func TestOnlyStablePackagesOmitThatTheyMayChange(t *testing.T) {
	testutil.SlowWithRace(t)
	sources, err := load(moduleRoot(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sources {
		importable := !strings.Contains(s.pkg, "internal/") && s.file.Name.Name != "main"
		if s.name != "doc.go" || !importable {
			continue
		}
		stable := slices.Contains([]string{"client", "server", "server/servertest"}, s.pkg)
		if strings.Contains(s.file.Doc.Text(), "This package may change in any release") == stable {
			t.Errorf("%s contradicts docs/reference/compatibility.md", s.pkg)
		}
	}
}
