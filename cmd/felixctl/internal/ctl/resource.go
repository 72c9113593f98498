package ctl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"
)

// @ returns a command that only groups subcommands. Running it prints its help.
func parentCommand(use, short string, aliases []string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: use, Short: short, Aliases: aliases,
		Args: rejectUnknownCommand, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	c.AddCommand(commands...)
	return c
}

// @ returns the commands that use the control API.
func (a *app) controlCommands() []*cobra.Command {
	inNamespaces := a.withNamespaceFlag(a.streamCommand(), a.cacheCommand(), a.shardCommand())
	return forServer(controlServer, append(inNamespaces, a.tenantCommand(), a.namespaceCommand(), a.nodeCommand(), a.rbacCommand(), a.keyCommand(),
		a.placementCommand(), a.clusterCommand())...)
}

// @ returns a cobra RunE function that creates a control API client, calls work and closes the client.
func (a *app) withControl(work func(ctx context.Context, c *controlClient, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := a.newControlClient()
		if err != nil {
			return err
		}
		defer c.close()
		return work(cmd.Context(), c, args)
	}
}

// @ prefixes err with an operation, as in "create stream orders: ...", and keeps its exit status. It returns nil if
// err is nil.
func withOp(op string, err error) error {
	if err == nil {
		return nil
	}
	return &statusError{status: exitStatusOf(err), err: &messageError{text: op + ": " + err.Error(), cause: err}}
}

// @ adds context to an error from fetching a resource. For a not-found error it suggests the matching ls command.
func lookupError(kind, name string, err error) error {
	if err == nil || exitStatusOf(err) != exitNotFound {
		return withOp(kind+" "+escapeUnprintable(name), err)
	}
	text := err.Error()
	var serverErr *APIError
	if errors.As(err, &serverErr) {
		text = serverErr.Message
		if kind != "signing key" {
			text += ": see felixctl " + kind + " ls"
		}
	}
	return &statusError{status: exitNotFound, err: &messageError{text: text, cause: err}}
}

// @ returns a hint if name is in the default namespace and contains a dot, because Kafka clients interpret it as
// NAMESPACE.STREAM. Otherwise it returns "".
func dottedNameHint(namespace, name string) string {
	space, stream, ok := strings.Cut(name, ".")
	if !ok || space == "" || stream == "" || namespace != defaultNamespace {
		return ""
	}
	return fmt.Sprintf("the Kafka topic name %s refers to stream %s in namespace %s (%s -n %s)", name, stream, space, stream, space)
}

// @ appends hint to a not-found error. It returns other errors unchanged.
func withNotFoundHint(err error, hint string) error {
	if hint == "" || err == nil || exitStatusOf(err) != exitNotFound {
		return err
	}
	return &statusError{status: exitNotFound, err: &messageError{text: err.Error() + "; " + hint, cause: err}}
}

// @ defines the rm command for one kind of resource.
type deleteSpec struct {
	kind string // such as "stream"
	path func(c *controlClient, name string) string
	// @ checks that the resource exists and returns text for the confirmation prompt, such as "and its records".
	describe func(ctx context.Context, c *controlClient, name string) (string, error)
}

// @ is the outcome of deleting one resource.
type deleteResult struct {
	Name    string `json:"name"`
	Deleted bool   `json:"deleted"`
	Error   string `json:"error,omitempty"`
}

// @ returns a cobra RunE function that looks up all named resources, asks for confirmation and deletes them.
func (r deleteSpec) run(a *app) func(*cobra.Command, []string) error {
	return a.withControl(func(ctx context.Context, c *controlClient, names []string) error {
		names = unique(names)
		targets := make([]string, len(names))
		for i, name := range names {
			contents, err := r.describe(ctx, c, name)
			if err != nil {
				if len(names) > 1 {
					a.infof("nothing was deleted")
				}
				return lookupError(r.kind, name, err)
			}
			targets[i] = strings.TrimSpace(r.kind + " " + escapeUnprintable(name) + " " + contents)
		}
		if err := a.confirm("delete " + strings.Join(targets, ", ") + " for good"); err != nil {
			return err
		}
		var out results[deleteResult]
		for _, name := range names {
			err := withOp("delete "+r.kind+" "+name, c.do(ctx, http.MethodDelete, r.path(c, name), nil, nil))
			out.add(deleteResult{name, err == nil, errorText(err)}, "deleted", err, name)
		}
		return out.print(a, "NAME")
	})
}

// @ formats a count with a pluralized noun, as in "3 streams".
func countNoun(n int, noun string) string { return fmt.Sprintf("%d %s%s", n, noun, plural(n)) }

// @ returns the number of items in a paginated list by fetching every page.
func countItems(ctx context.Context, c *controlClient, path string) (int, error) {
	n := 0
	for _, err := range listItems[struct{}](ctx, c, path, nil) {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}

// @ returns a shell completion function that offers the given JSON field of each item in a control API list. It
// completes only the first argument unless many is true.
func (a *app) completeFrom(path func(*controlClient) string, field string, many bool) cobra.CompletionFunc {
	return func(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(given) > 0 && !many {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return filterCompletions(a.listNames(cmd, path, field), given, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

// @ is like CompleteFrom for a flag value.
func (a *app) completeFlagFrom(path func(*controlClient) string, field string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return filterCompletions(a.listNames(cmd, path, field), nil, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

// @ returns the given JSON field of each item in a control API list. On an error or timeout it returns the names
// received so far.
func (a *app) listNames(cmd *cobra.Command, path func(*controlClient) string, field string) (names []string) {
	if a.resolveSettings(cmd) != nil {
		return nil
	}
	c, err := a.newControlClient()
	if err != nil {
		return nil
	}
	defer c.close()
	ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
	defer cancel()
	for item, err := range listItems[map[string]any](ctx, c, path(c), nil) {
		if err != nil {
			break
		}
		if name, ok := item[field].(string); ok {
			names = append(names, name)
		}
	}
	return names
}

// @ lists the valid values of an API field, in the API's spelling.
type enum []string

// @ converts an API value to its command-line spelling: AtLeastOnce becomes at-least-once.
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

// @ returns the API value that matches s, ignoring case, hyphens and underscores.
func (e enum) parse(flag, s string) (string, error) {
	plain := strings.NewReplacer("-", "", "_", "").Replace(s)
	for _, w := range e {
		if strings.EqualFold(plain, strings.ReplaceAll(w, "_", "")) {
			return w, nil
		}
	}
	return "", usageErrorf("invalid --%s %q: must be one of %s", flag, s, strings.Join(e.flagValues(), ", "))
}

// @ registers the enum's values as shell completions for flag.
func (e enum) registerCompletion(cmd *cobra.Command, flag string) {
	must(cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(e.flagValues(), cobra.ShellCompDirectiveNoFileComp)))
}
