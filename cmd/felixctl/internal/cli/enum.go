package cli

import (
	"strings"

	"github.com/spf13/cobra"
)

// Enum lists the valid values of an API field, in the API's spelling.
type Enum []string

func (e Enum) flagValues() []string {
	out := make([]string, len(e))
	for i, w := range e {
		out[i] = strings.ToLower(w)
	}
	return out
}

// Parse returns the API value that matches s, ignoring case, hyphens and underscores.
func (e Enum) Parse(flag, s string) (string, error) {
	plain := strings.NewReplacer("-", "", "_", "").Replace(s)
	for _, w := range e {
		if strings.EqualFold(plain, strings.ReplaceAll(w, "_", "")) {
			return w, nil
		}
	}
	return "", UsageErrorf("invalid --%s %q: must be one of %s", flag, s, strings.Join(e.flagValues(), ", "))
}

// RegisterCompletion registers the enum's values as shell completions for flag.
func (e Enum) RegisterCompletion(cmd *cobra.Command, flag string) {
	CompleteFlag(cmd, flag, e.flagValues()...)
}
