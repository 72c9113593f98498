package cli

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// This file has what the commands for the resources of the control API have in common.

// WithControl returns a cobra RunE function that creates a control API client, calls work and closes the client.
func (a *App) WithControl(
	work func(ctx context.Context, c *ControlClient, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := a.NewControlClient()
		if err != nil {
			return err
		}
		defer c.Close()
		return work(cmd.Context(), c, args)
	}
}

// LookupError adds context to an error from fetching a resource. For a not-found error it suggests the matching ls
// command.
func LookupError(kind, name string, err error) error {
	if err == nil || ExitStatusOf(err) != ExitNotFound {
		return WithOp(kind+" "+EscapeUnprintable(name), err)
	}
	text := err.Error()
	var serverErr *APIError
	if errors.As(err, &serverErr) {
		text = serverErr.Message
		if kind != "signing key" {
			text += ": see felixctl " + kind + " ls"
		}
	}
	return WithMessage(ExitNotFound, err, text)
}

// DeleteSpec defines the rm command for one kind of resource.
type DeleteSpec struct {
	Kind string // such as "cache"
	Path func(c *ControlClient, name string) string
	// Describe checks that the resource exists and returns text for the confirmation prompt, such as "and its rules".
	// It is nil for a cache or a namespace.
	Describe func(ctx context.Context, c *ControlClient, name string) (string, error)
	// HasData means that the server previews and guards the deletion.
	HasData bool
}

// Run returns a cobra RunE function that looks up all named resources, asks for confirmation and deletes them.
func (r DeleteSpec) Run(a *App) func(*cobra.Command, []string) error {
	return a.WithControl(func(ctx context.Context, c *ControlClient, names []string) error {
		return DeleteAll(a, Unique(names), "NAME", func(name string) (string, func() error, error) {
			summary, run, err := r.plan(ctx, a, c, name)
			return summary, func() error { return WithOp("delete "+r.Kind+" "+name, run()) }, LookupError(r.Kind, name, err)
		}, func(r DeleteResult) DeleteResult { return r })
	})
}

// DeleteAll asks one question about all names, and then deletes them. plan describes one deletion, and returns the
// function that runs it. row converts a result for the JSON output.
func DeleteAll[Row any](
	a *App, names []string, column string, plan func(name string) (string, func() error, error),
	row func(DeleteResult) Row,
) (err error) {
	summaries, deletions := make([]string, len(names)), make([]func() error, len(names))
	for i, name := range names {
		if summaries[i], deletions[i], err = plan(name); err != nil {
			if len(names) > 1 {
				a.Infof("nothing was deleted")
			}
			return err
		}
	}
	if err := a.Confirm(EscapeUnprintable(strings.Join(summaries, "; "))); err != nil {
		return err
	}
	var out Results[Row]
	for i, name := range names {
		err := deletions[i]()
		out.Add(row(DeleteResult{Name: name, Deleted: err == nil, Error: ErrorText(err)}), "deleted", err, name)
	}
	return out.Print(a, column)
}

// plan describes what deleting a resource loses, and returns the function that deletes it.
func (r DeleteSpec) plan(
	ctx context.Context, a *App, c *ControlClient, name string,
) (_ string, _ func() error, err error) {
	var rest string
	if r.Describe != nil {
		if rest, err = r.Describe(ctx, c, name); err != nil {
			return "", nil, err
		}
	}
	if !r.HasData {
		run := func() error { return c.Do(ctx, http.MethodDelete, r.Path(c, name), nil, nil) }
		return strings.TrimSpace("permanently delete " + r.Kind + " " + name + " " + rest), run, nil
	}
	var preview apitypes.ScopeDeletion
	action := a.NewAction(c, r.Path(c, name)+"/delete")
	err = action.Preview(ctx, preview.Request, &preview)
	preview.Request.UnfinishedJobs = action.Accepts(preview.Request.UnfinishedJobs)
	preview.Request.MaxRecords = action.Limit(preview.Request.MaxRecords)
	run := func() error { return action.Run(ctx, preview.Request, nil) }
	return strings.TrimSpace(preview.Summary + " " + rest), run, cmp.Or(err, action.Show(&preview.Effect, false))
}

// PrintList streams items as a table or JSON array. cells returns an item's table row and may fill in its defaults.
func PrintList[T any](a *App, header []string, items iter.Seq2[T, error], cells func(*T) []string) error {
	l := a.NewListWriter(header...)
	for item, err := range items {
		if err != nil {
			return err
		}
		if err := l.Add(&item, cells(&item)...); err != nil {
			return err
		}
	}
	return l.Finish()
}

// ProbeControl checks the control API URL and token for "context validate". It returns the URL tried and a description
// of the result.
func ProbeControl(ctx context.Context, a *App) (address, result string, err error) {
	c, err := a.NewControlClient()
	if err != nil {
		return a.ControlURL, "", err
	}
	defer c.Close()
	if err := c.Do(ctx, http.MethodGet, "/v1/system/ready", nil, nil); err != nil {
		return a.ControlURL, "", err
	}
	// Any tenant-scoped request verifies the token. A 403 still means that authentication succeeded.
	err = c.Do(ctx, http.MethodGet, c.TenantPath("namespaces")+"?limit=1", nil, nil)
	var serverErr *APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusForbidden {
		err = nil
	}
	return a.ControlURL, "ready; token accepted for tenant " + c.Tenant + ExpirySuffix(c.Token), err
}

// WithTargetTenant adds --in-tenant to commands. Unlike --tenant, it does not affect how the caller authenticates.
func (a *App) WithTargetTenant(commands ...*cobra.Command) []*cobra.Command {
	for _, cmd := range commands {
		cmd.Flags().StringVar(&a.TargetTenant, "in-tenant", "", "act on this tenant instead of your own (for operators)")
	}
	return commands
}

// TargetPath returns the URL path of a resource in the tenant that --in-tenant selects.
func (a *App) TargetPath(c *ControlClient, segments ...string) string {
	return JoinPath("v1", "tenants", cmp.Or(a.TargetTenant, c.Tenant)) + JoinPath(segments...)
}

// FilterQuery returns the URL query name=value, or nil if value is empty.
func FilterQuery(name, value string) url.Values {
	if value == "" {
		return nil
	}
	return url.Values{name: {value}}
}

// KindName returns felixctl's word for a kind of resource in the control API.
func KindName(kind string) string {
	return strings.NewReplacer("stream", "topic", "shard", "partition").Replace(kind)
}
