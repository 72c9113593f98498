package cli

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
)

// Action is a destructive action that the control API previews and guards. A command that gets no preview acts through
// its own listener instead, which knows less about the effect.
type Action struct {
	app     *App
	control *ControlClient // nil if the settings lead to no control API
	path    string

	// NoListener means that the command can act only through the control API, as whoever that knows.
	NoListener bool
	rejection  error // of a preview that was not served
	// Unavailable is why a configured control API has not served the preview.
	Unavailable error
}

// NewAction returns the action at path. control may be nil.
func (a *App) NewAction(control *ControlClient, path func(*ControlClient) string) *Action {
	action := &Action{app: a, control: control, rejection: a.controlProblem, Unavailable: a.controlProblem}
	if control != nil {
		action.path = path(control)
	}
	return action
}

// WithActionClient calls work with a client for the control API, which is nil if the settings lead to none, or
// are faulty. The actions that work creates then know the reason.
func (a *App) WithActionClient(work func(*ControlClient) error) error {
	if a.Control == nil {
		return work(nil)
	}
	c, err := a.Control.NewControlClient()
	if a.controlProblem = err; err != nil {
		return work(nil)
	}
	defer c.Close()
	return work(c)
}

// sharesIdentity reports whether c acts as the principal that the command uses on its own listener.
func (a *App) sharesIdentity(ctx context.Context, c *ControlClient) bool {
	if !a.HasCredential(auth.AudienceBroker) {
		return c.Tenant == cmp.Or(a.Tenant, DevelopmentTenant) // without SASL, the listener chooses the tenant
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
			return false
		}
		token, err := tokens.Token(ctx)
		if err == nil {
			claims[i], err = auth.ParseUnverified(token)
		}
		if err != nil {
			return false
		}
	}
	return claims[0].Tenant == claims[1].Tenant && claims[0].Principal == claims[1].Principal
}

// Preview sends the dry run of req. It reports false if the command must use its own listener.
func (x *Action) Preview(ctx context.Context, req, out any) (served bool, _ error) {
	if x.control == nil {
		return false, nil
	}
	// With another token, an action could reach the topic of another tenant.
	if !x.NoListener && !x.app.sharesIdentity(ctx, x.control) {
		x.rejection = RejectedErrorf("the control API's credential is not that of the listener's user")
		x.Unavailable = x.rejection
		return false, nil
	}
	err := x.control.Do(ctx, http.MethodPost, x.path+"?dry_run=true", req, out)
	e, responded := errors.AsType[*APIError](err)
	switch {
	case err == nil, ctx.Err() != nil:
		return true, err
	case !responded:
		x.Unavailable = err
	case e.Status == http.StatusForbidden && x.NoListener:
		// The action is denied too. With a listener, the user may have a token that allows more.
	case e.Status == http.StatusServiceUnavailable, e.Status == http.StatusForbidden, e.Status == http.StatusUnauthorized:
		x.Unavailable = e
	default:
		return true, err
	}
	x.rejection = err
	return false, nil
}

// Rejection returns the error of a preview that was not served, or else nil.
func (x *Action) Rejection() error { return x.rejection }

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
func (x *Action) Unattended() bool { return x.app.yes }

// Run sends req, and decodes the result into out.
func (x *Action) Run(ctx context.Context, req, out any) error {
	err := x.control.Do(ctx, http.MethodPost, x.path, req, out)
	if e, ok := errors.AsType[*APIError](err); ok && e.Code == apitypes.CodeInUse {
		return RejectedErrorf("%s, or pass --force", EscapeUnprintable(e.Message))
	}
	return err
}

// UnknownJobs returns a clause for the question of a command without a preview. It is empty unless the server may have
// queues that a preview would have counted.
func (x *Action) UnknownJobs() string {
	if x.Unavailable == nil {
		return ""
	}
	return ", including an unknown number of unfinished jobs (" + x.Unavailable.Error() + ")"
}
