package archtest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

// TestReferencedDocumentsExist checks relative links in Markdown files and the Markdown files named in Go comments.
func TestReferencedDocumentsExist(t *testing.T) {
	testutil.SlowWithRace(t)
	patterns := map[string]*regexp.Regexp{
		".md": regexp.MustCompile(`\]\(([\w./-]+)[)#]`),
		".go": regexp.MustCompile(`//.*?[ (]([\w./-]+\.md)\b`),
	}
	repo := os.DirFS(moduleRoot(t))
	exists := func(name string) bool {
		_, err := fs.Stat(repo, name)
		return err == nil
	}
	err := fs.WalkDir(repo, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		ignored := strings.HasPrefix(d.Name(), ".") || slices.Contains([]string{"node_modules", "data"}, d.Name())
		if d.IsDir() && name != "." && (ignored || exists(name+"/pyvenv.cfg")) {
			return fs.SkipDir
		}
		pattern := patterns[path.Ext(name)]
		if pattern == nil || d.IsDir() {
			return nil
		}
		text, err := fs.ReadFile(repo, name)
		for _, m := range pattern.FindAllStringSubmatch(string(text), -1) {
			fromRoot := path.Ext(name) == ".go" && exists(m[1])
			if !fromRoot && !exists(path.Join(path.Dir(name), m[1])) {
				t.Errorf("%s refers to %s, which does not exist", name, m[1])
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestGuaranteesLinkToExistingTests requires each promise to link to a test, in the file that declares it.
func TestGuaranteesLinkToExistingTests(t *testing.T) {
	const page = "docs/reference/guarantees.md"
	repo := os.DirFS(moduleRoot(t))
	text, err := fs.ReadFile(repo, page)
	tables := regexp.MustCompile(`\| Promise \| Tests \|\n.*\n((?:\|.*\n)+)`).FindAllStringSubmatch(string(text), -1)
	if len(tables) == 0 {
		t.Fatalf("%s has no table of promises: %v", page, err)
	}
	link := regexp.MustCompile(`\[([^\]]+)\]\(([^)]+_test\.go)\)`)
	for _, table := range tables {
		for row := range strings.Lines(table[1]) {
			if !link.MatchString(row) {
				t.Errorf("a promise links to no test: %s", row)
			}
		}
	}
	for _, m := range link.FindAllStringSubmatch(string(text), -1) {
		source, err := fs.ReadFile(repo, path.Join(path.Dir(page), m[2]))
		if err != nil || !strings.Contains(string(source), "\nfunc "+m[1]+"(t *testing.T)") {
			t.Errorf("%s links to %s, which is not in %s", page, m[1], m[2])
		}
	}
}
