package cli

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
)

// Action is a destructive action that the control API previews and guards.
type Action struct {
	app     *App
	control *ControlClient
	path    string
}

// NewAction returns the action at path.
func (a *App) NewAction(control *ControlClient, path string) *Action {
	return &Action{a, control, path}
}

// ErrOtherUser means that the control API cannot act for a command, because it would do so as another user.
var ErrOtherUser = RejectedErrorf("the control API's credential is not that of the listener's user")

// WithActionClient calls work with a client for the control API of the command's cluster. If there is none, or if its
// credential is another user's, it calls orElse with nil or ErrOtherUser. No failure of the API leads to orElse.
func (a *App) WithActionClient(ctx context.Context, work func(*ControlClient) error, orElse func(error) error) error {
	if a.Control == nil {
		return orElse(nil)
	}
	c, err := a.Control.NewControlClient()
	if err != nil {
		return err
	}
	defer c.Close()
	same, err := a.sharesIdentity(ctx, c)
	switch {
	case err != nil:
		return err
	case !same: // with another token, an action could reach the topic of another tenant
		return orElse(ErrOtherUser)
	}
	return work(c)
}

// WarnOfNoPreview is for a command that uses only Kafka's protocol. cause is what WithActionClient has reported.
func (a *App) WarnOfNoPreview(cause error) {
	if cause != nil {
		a.Warnf("cannot count the unfinished jobs that this may delete: %v", cause)
	}
}

// sharesIdentity reports whether c acts as the principal that the command uses on its own listener.
func (a *App) sharesIdentity(ctx context.Context, c *ControlClient) (bool, error) {
	if !a.HasCredential(auth.AudienceBroker) {
		return c.Tenant == cmp.Or(a.Tenant, DevelopmentTenant), nil // without SASL, the listener chooses the tenant
	}
	var claims [2]auth.Unverified
	for i, source := range []struct {
		app      *App
		audience string
	}{{a, auth.AudienceBroker}, {c.App, auth.AudienceControlPlane}} {
		if token, file, _ := source.app.tokenSettings(source.audience); token == "" && file == "" {
			continue // both tokens come from one user or login, or else the claims differ
		}
		tokens, err := source.app.TokenProvider(source.audience)
		if err != nil {
			return false, err
		}
		token, err := tokens.Token(ctx)
		if err == nil {
			claims[i], err = auth.ParseUnverified(token)
		}
		if err != nil {
			return false, err
		}
	}
	return claims[0].Tenant == claims[1].Tenant && claims[0].Principal == claims[1].Principal, nil
}

// Preview sends the dry run of req, and decodes the result into out.
func (x *Action) Preview(ctx context.Context, req, out any) error {
	return x.control.Do(ctx, http.MethodPost, x.path+"?dry_run=true", req, out)
}

// Confirm shows the warnings of a preview, and asks for confirmation. It fails at once if the action needs --force.
func (x *Action) Confirm(e *apitypes.Effect, forced bool) error {
	if err := x.Show(e, forced); err != nil {
		return err
	}
	return x.app.Confirm(EscapeUnprintable(e.Summary))
}

// Show is like Confirm, but does not ask.
func (x *Action) Show(e *apitypes.Effect, forced bool) error {
	if e.InUse != "" && !forced {
		return RejectedErrorf("%s, or pass --force", EscapeUnprintable(e.InUse))
	}
	for _, warning := range e.Warnings {
		x.app.Warnf("%s", EscapeUnprintable(warning))
	}
	return nil
}

// Accepts returns the number of jobs that a request accepts, given the number in the preview's request. With --yes,
// nobody has seen the preview, and a script must not fail because a job has just arrived.
func (x *Action) Accepts(previewed int64) int64 {
	if x.app.yes {
		return apitypes.AnyJobs
	}
	return previewed
}

// Limit is like Accepts for an optional limit.
func (x *Action) Limit(previewed *int64) *int64 {
	if x.app.yes {
		return nil
	}
	return previewed
}

// Unattended reports whether --yes was given.
func (a *App) Unattended() bool { return a.yes }

// Run sends req, and decodes the result into out.
func (x *Action) Run(ctx context.Context, req, out any) error {
	err := x.control.Do(ctx, http.MethodPost, x.path, req, out)
	if e, ok := errors.AsType[*APIError](err); ok && e.Code == apitypes.CodeInUse {
		return RejectedErrorf("%s, or pass --force", EscapeUnprintable(e.Message))
	}
	return err
}
