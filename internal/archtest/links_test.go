package archtest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestReferencedDocumentsExist checks relative links in Markdown files and the Markdown files named in Go comments.
func TestReferencedDocumentsExist(t *testing.T) {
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
