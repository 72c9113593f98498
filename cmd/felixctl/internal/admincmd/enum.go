package admincmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// enum lists the valid values of an API field, in the API's spelling.
type enum []string

// kebabCase converts an API value to its command-line spelling: AtLeastOnce becomes at-least-once.
func kebabCase(word string) string {
	var b strings.Builder
	for i, r := range word {
		if i > 0 && r >= 'A' && r <= 'Z' {
			b.WriteByte('-')
		}
		b.WriteRune(r)
	}
	return strings.ToLower(b.String())
}

func (e enum) flagValues() []string {
	out := make([]string, len(e))
	for i, w := range e {
		out[i] = kebabCase(w)
	}
	return out
}

// parse returns the API value that matches s, ignoring case, hyphens and underscores.
func (e enum) parse(flag, s string) (string, error) {
	plain := strings.NewReplacer("-", "", "_", "").Replace(s)
	for _, w := range e {
		if strings.EqualFold(plain, strings.ReplaceAll(w, "_", "")) {
			return w, nil
		}
	}
	return "", cli.UsageErrorf("invalid --%s %q: must be one of %s", flag, s, strings.Join(e.flagValues(), ", "))
}

// registerCompletion registers the enum's values as shell completions for flag.
func (e enum) registerCompletion(cmd *cobra.Command, flag string) {
	cli.CompleteFlag(cmd, flag, e.flagValues()...)
}
