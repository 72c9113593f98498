package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/felixlog/felix/internal/units"
)

// action handles one form.
type action struct {
	// command returns the equivalent felixctl command. It must accept an incomplete form.
	command func(*request) command
	// confirm returns the name that the user must type. It is nil unless the action is destructive.
	confirm func(*request) string
	// run is nil if the page only previews the form.
	run func(*request) (outcome, error)
}

// checked returns a with a check that must pass before it runs.
func (a action) checked(check func(*request) error) action {
	run := a.run
	a.run = func(r *request) (outcome, error) {
		if err := check(r); err != nil {
			return outcome{}, err
		}
		return run(r)
	}
	return a
}

// outcome describes a successful action.
type outcome struct {
	message string
	secret  string // shown once
	keyPair string // likewise
	next    string // the page to show; the default is the form's page
}

// flash is the message about an action on the page that follows it.
type flash struct {
	Message, Secret, KeyPair, Command string
	Repeated                          bool // the form was sent again, and the message is about its first submission
}

// submit handles a form, or returns its command while the user is typing.
func (r *request) submit() error {
	if size := r.http.ContentLength; size < 0 || size > smallFormBytes {
		release, err := r.acquireTransfer()
		if err != nil {
			return err
		}
		defer release()
	}
	r.http.Body = http.MaxBytesReader(r.writer, r.http.Body, maxFormBytes)
	if err := r.http.ParseForm(); err != nil {
		return invalid("The form is malformed or larger than %s.", units.FormatBytes(maxFormBytes))
	}
	a, ok := r.screen.actions[r.http.PostForm.Get("action")]
	if !ok {
		return invalid("This page has no such action.")
	}
	command := a.command(r).String()
	if r.http.PostForm.Has("show_command") {
		html, err := execute(r.screen.template, "command", command)
		if err == nil {
			r.writeHTML(http.StatusOK, html)
		}
		return err
	}
	if a.confirm != nil && r.value("confirm") != strings.TrimSpace(a.confirm(r)) {
		return r.show(invalid("Type %s to confirm.", a.confirm(r)))
	}
	if a.run == nil {
		return r.show(nil)
	}
	out, repeated, err := r.runOnce(a)
	if errors.Is(err, errSessionEnded) || err != nil && r.session.ctx.Err() != nil {
		return errSessionEnded
	} else if _, explained := errors.AsType[*problem](err); !explained && errors.Is(err, context.DeadlineExceeded) {
		return r.show(unavailable("%s The change may still take effect.", messageOf(err)))
	} else if err != nil {
		return r.show(err)
	}
	r.session.swapFlash(&flash{
		Message: out.message, Secret: out.secret, KeyPair: out.keyPair, Command: command, Repeated: repeated,
	})
	r.redirect(cmp.Or(out.next, (&view{request: r}).With()))
	return nil
}

// forced reports whether the user has chosen to proceed after an error from risky.
func (r *request) forced() bool { return r.value("force") != "" }

// form is the state of one form, for templates.
type form struct {
	Action string
	Failed bool   // the form was submitted and failed
	Risky  bool   // the user may override the failure
	Warned string // see warning
	URL    string

	Label, Text string // set by Submit and Confirm

	view    *view
	request *request
}

// Form returns the form of the named action.
func (v *view) Form(name string) form {
	f := form{Action: name, URL: v.With(), view: v, request: v.request}
	if v.failure != nil && v.request.http.PostForm.Get("action") == name {
		f.Failed = true
		f.Risky = statusOf(v.failure) == http.StatusPreconditionRequired
		if w, ok := errors.AsType[*warning](v.failure); ok {
			f.Warned = w.request
		}
	}
	return f
}

// ID returns the value of formIDField, which the forms of a page share. A failed form keeps its ID, so that the
// browser's history cannot repeat it after a second attempt has succeeded.
func (f form) ID() string {
	v := f.view
	if v.formID == "" && v.failure != nil && !errors.Is(v.failure, errFormOutdated) {
		v.formID = f.request.http.PostForm.Get(formIDField)
	}
	if v.formID == "" {
		v.formID = f.request.session.submissions.newID()
	}
	return v.formID
}

// Failure returns the form's error, or "". If no template calls it, the layout shows the error.
func (f form) Failure() string {
	if !f.Failed {
		return ""
	}
	f.view.failureShown = true
	return messageOf(f.view.failure)
}

// Open reports whether the form's dialog is open when the page loads. A link in a table row opens a dialog with the
// query parameter "dialog", and passes the row's values in further parameters.
func (f form) Open() bool {
	return f.Failed || f.request.http.Method == http.MethodGet && f.request.value("dialog") == f.Action
}

// Value returns the submitted value of a field if the form failed, and otherwise initial.
func (f form) Value(name string, initial any) any {
	if f.Failed {
		return f.request.http.PostForm.Get(name)
	}
	return initial
}

// Checked is like Value for a checkbox.
func (f form) Checked(name string, initial bool) bool {
	if f.Failed {
		return f.request.http.PostForm.Has(name)
	}
	return initial
}

// Options is like Value for a select element.
func (f form) Options(name, initial string, choices ...string) []option {
	return options(f.Value(name, initial).(string), choices)
}

// Command returns the action's felixctl command.
func (f form) Command() string {
	return f.request.screen.actions[f.Action].command(f.request).String()
}

// ConfirmName returns the name that the user must type, or "".
func (f form) ConfirmName() string {
	if confirm := f.request.screen.actions[f.Action].confirm; confirm != nil {
		return strings.TrimSpace(confirm(f.request))
	}
	return ""
}

// Submit returns the argument of the "form-end" template.
func (f form) Submit(label string) form {
	f.Label = label
	return f
}

// Confirm returns the argument of the "confirm" template.
func (f form) Confirm(label, text string) form {
	f.Label, f.Text = label, text
	return f
}
