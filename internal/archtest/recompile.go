package archtest

import (
	"maps"
	"slices"
	"strings"
)

// recompiled returns, for each package, the other packages that `go test` compiles again for its tests.
//
// A package with internal tests is compiled a second time, with them. If its external tests import a package that
// depends on it, that package must be compiled against this second copy too.
func recompiled(sources []source) map[string][]string {
	imports, externalImports, hasInternalTests := map[string][]string{}, map[string][]string{}, map[string]bool{}
	for _, s := range sources {
		switch {
		case !s.isTest():
			imports[s.pkg] = append(imports[s.pkg], s.localImports()...)
		case strings.HasSuffix(s.file.Name.Name, "_test"):
			externalImports[s.pkg] = append(externalImports[s.pkg], s.localImports()...)
		default:
			hasInternalTests[s.pkg] = true
		}
	}
	out := map[string][]string{}
	for pkg := range hasInternalTests {
		for _, dep := range slices.Sorted(maps.Keys(closure(imports, externalImports[pkg]))) {
			if closure(imports, imports[dep])[pkg] {
				out[pkg] = append(out[pkg], dep)
			}
		}
	}
	return out
}

// closure returns the packages in roots and all that they import, directly or indirectly.
func closure(imports map[string][]string, roots []string) map[string]bool {
	found := map[string]bool{}
	for pending := slices.Clone(roots); len(pending) > 0; pending = pending[1:] {
		if pkg := pending[0]; !found[pkg] {
			found[pkg] = true
			pending = append(pending, imports[pkg]...)
		}
	}
	return found
}

// localImports returns the directories of the module's packages that s imports.
func (s source) localImports() (dirs []string) {
	for _, spec := range s.file.Imports {
		if dir, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), Module+"/"); ok {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
