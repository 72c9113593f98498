package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// CompleteFlag registers a fixed list of shell completions for a flag of cmd.
func CompleteFlag(cmd *cobra.Command, flag string, values ...string) {
	Must(cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)))
}

// CompleteFrom returns a shell completion function that offers the given JSON field of each item in a control API list.
// It completes only the first argument unless many is true.
func (a *App) CompleteFrom(path func(*ControlClient) string, field string, many bool) cobra.CompletionFunc {
	return func(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(given) > 0 && !many {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return FilterCompletions(a.listNames(cmd, path, field), given, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFlagFrom is like CompleteFrom for a flag value.
func (a *App) completeFlagFrom(path func(*ControlClient) string, field string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return FilterCompletions(a.listNames(cmd, path, field), nil, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

// listNames returns the given JSON field of each item in a control API list. On an error or timeout it returns the
// names received so far.
func (a *App) listNames(cmd *cobra.Command, path func(*ControlClient) string, field string) (names []string) {
	if a.ResolveSettings(cmd) != nil {
		return nil
	}
	c, err := cmp.Or(a.Control, a).NewControlClient()
	if err != nil {
		return nil
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
	defer cancel()
	for item, err := range ListItems[map[string]any](ctx, c, path(c), nil) {
		if err != nil {
			break
		}
		name, ok := item[field].(string)
		if namespace, _ := item["namespace"].(string); field == "stream" {
			name, ok = NameOf(apitypes.ShardName{Namespace: namespace, Stream: name}), a.Selects(namespace)
		}
		if ok {
			names = append(names, name)
		}
	}
	return names
}

// FilterCompletions returns the names that start with prefix and are not in given. It modifies names in place.
func FilterCompletions(names, given []string, prefix string) []string {
	return slices.DeleteFunc(names,
		func(name string) bool { return !strings.HasPrefix(name, prefix) || slices.Contains(given, name) })
}

// CompleteStreams returns a shell completion function for stream names. It completes only the first argument unless
// many is true.
func (a *App) CompleteStreams(many bool) cobra.CompletionFunc {
	return a.CompleteFrom(StreamsPath, "stream", many)
}
