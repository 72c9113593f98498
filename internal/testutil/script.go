package testutil

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// outputIndent marks a line of a script as expected output.
const outputIndent = "    "

// Step is one command of a script, such as "append records=3 sync".
type Step struct {
	Command string            // the first word
	Words   []string          // the remaining words
	Args    map[string]string // the remaining words split at "="; a bare word maps to ""

	out *strings.Builder
}

// Printf adds one line to the output of the step.
func (s Step) Printf(format string, args ...any) {
	fmt.Fprintf(s.out, outputIndent+format+"\n", args...)
}

// RunScripts runs each *.txt file in dir as a subtest. A script has one command per line, followed by the command's
// expected output indented by four spaces. Lines that start with # are comments. setup is called once per script and
// returns the function that executes its commands. With -rewrite, the expected output is updated.
func RunScripts(t *testing.T, dir string, setup func(*testing.T) func(Step)) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if len(paths) == 0 {
		t.Fatalf("no scripts in %s: %v", dir, err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			Golden(t, path, runScript(ReadFile(t, path), setup(t)))
		})
	}
}

// runScript returns script with the expected output replaced by the actual output.
func runScript(script string, execute func(Step)) string {
	var out strings.Builder
	for line := range strings.Lines(script) {
		if strings.HasPrefix(line, outputIndent) {
			continue
		}
		out.WriteString(line)
		if words := strings.Fields(line); len(words) > 0 && line[0] != '#' {
			step := Step{Command: words[0], Words: words[1:], Args: map[string]string{}, out: &out}
			for _, word := range step.Words {
				key, value, _ := strings.Cut(word, "=")
				step.Args[key] = value
			}
			execute(step)
		}
	}
	return out.String()
}
