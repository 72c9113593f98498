package admincmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// enum lists the valid values of an API field, in the API's spelling.
type enum []string

func (e enum) flagValues() []string {
	out := make([]string, len(e))
	for i, w := range e {
		out[i] = strings.ToLower(w)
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
