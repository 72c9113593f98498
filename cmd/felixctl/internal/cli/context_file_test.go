package cli

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestEditHandlesQuotedKeysAndMultilineStrings(t *testing.T) {
	const kept = "# about b\n[context.b]\n"
	const text = "# top\n'current' = \"\"\"\na\"\"\"\n[context.'a']\ntoken = \"\"\"\n[context.c]\n#\"\"\"\n" + kept
	f := &ContextFile{lines: slices.Collect(strings.Lines(text))}
	if err := f.parse(); err != nil {
		t.Fatal(err)
	}
	f.Remove("a")
	f.SetCurrent("b")
	if diff := cmp.Diff("# top\ncurrent = \"b\"\n"+kept, strings.Join(f.lines, "")); diff != "" {
		t.Errorf("edited file (-want +got):\n%s", diff)
	}
}

// FuzzContextEdits checks that editing a valid context file keeps it valid and changes only the edited context.
func FuzzContextEdits(f *testing.F) {
	f.Add("current = \"dev\"\n[context.dev]\ntenant = \"t\" # x\n\n# prod\n[context.prod]\ntoken = 'y'", "dev", "a b")
	f.Add("", "x", "\"\\")
	f.Add("# only words", "dev", "ü")
	f.Fuzz(func(t *testing.T, text, name, value string) {
		before := &ContextFile{lines: slices.Collect(strings.Lines(text))}
		if before.parse() != nil || !contextNamePattern.MatchString(name) {
			return
		}
		after := &ContextFile{lines: slices.Clone(before.lines)}
		if n := len(after.lines); n > 0 {
			after.lines[n-1] = strings.TrimSuffix(after.lines[n-1], "\n") + "\n"
		}
		if err := after.Put(name, ContextSettings{"tenant": value}); err != nil {
			return
		}
		after.SetCurrent(name)
		if err := after.parse(); err != nil {
			t.Fatalf("%v in\n%s", err, strings.Join(after.lines, ""))
		}
		want := maps.Clone(before.Contexts)
		if want[name] = (ContextSettings{"tenant": value}); value == "" {
			want[name] = ContextSettings{}
		}
		if diff := cmp.Diff(want, after.Contexts); diff != "" || after.Current != name {
			t.Fatalf("current %q; contexts differ:\n%s", after.Current, diff)
		}
	})
}
