package console

import (
	"bytes"
	"cmp"
	"context"
	"mime"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
)

// request holds the state of one in-flight request.
type request struct {
	console *Console
	screen  *screen
	writer  http.ResponseWriter
	http    *http.Request
	ctx     context.Context //nolint:containedctx // request-scoped; also done when the session ends
	stream  *eventStream    // set by events
	schemas schemaCache
	topicID string // of the topic whose records were last described; empty if it is unknown
	// endTransfer is set if loading the page has acquired a transfer, which must last until the page is written.
	endTransfer func()

	// These fields are zero before sign-in.
	session  *session
	tokens   tokens
	identity *auth.Identity
}

func (r *request) path(name string) string { return r.http.PathValue(name) }

// raw returns a form field or query parameter.
func (r *request) raw(name string) string {
	_ = r.http.ParseForm() // submit reports a malformed form
	return r.http.Form.Get(name)
}

// value is like raw, but trims white space.
func (r *request) value(name string) string { return strings.TrimSpace(r.raw(name)) }

// number parses a field, or returns fallback if it is empty.
func (r *request) number(name string, fallback int64) (int64, error) {
	if r.value(name) == "" {
		return fallback, nil
	}
	n, err := strconv.ParseInt(r.value(name), 10, 64)
	if err != nil {
		return 0, invalid("The value of %s must be a whole number.", name)
	}
	return n, nil
}

func (r *request) tenant() string { return r.session.tenant }

// address returns the browser's IP address.
func (r *request) address() netip.Addr {
	from, _ := netip.ParseAddrPort(r.http.RemoteAddr) // an unknown address fails closed
	return from.Addr().Unmap()
}

// grants returns the user's permissions. They only decide what to show; the front ends authorize each operation.
func (r *request) grants() *auth.Grants { return r.identity.Grants }

// hasAny reports whether the user may perform one of the actions on some object.
func (r *request) hasAny(actions ...auth.Action) bool {
	return slices.ContainsFunc(r.grants().Permissions(),
		func(p auth.Permission) bool { return slices.Contains(actions, p.Action) })
}

func (r *request) namespace() string {
	return cmp.Or(r.path("ns"), r.value("ns"), ids.DefaultNamespace)
}

// namespaces returns the namespaces in which the user has a permission.
func (r *request) namespaces() (names []string, err error) {
	var page apitypes.Page[apitypes.Namespace]
	err = r.get(r.tenantPath("namespaces")+"?visible=true", &page)
	for _, n := range page.Items {
		names = append(names, n.Namespace)
	}
	return names, err
}

// isBackground reports whether a script sent the request.
func (r *request) isBackground() bool {
	return r.http.Header.Get("HX-Request") != "" || r.http.Header.Get("Accept") == eventStreamType
}

func (r *request) redirect(target string) {
	http.Redirect(r.writer, r.http, target, http.StatusSeeOther) //nolint:gosec // callers pass localPath or their own
}

// download limits the concurrency of a handler that calls attach.
func download(serve func(*request) error) func(*request) error {
	return func(r *request) error {
		release, err := r.acquireTransfer()
		if err != nil {
			return err
		}
		defer release()
		return serve(r)
	}
}

// attach responds with a file that the browser saves and never displays.
func (r *request) attach(name string, content []byte) {
	r.writer.Header().Set("Content-Type", "application/octet-stream")
	r.writer.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	http.ServeContent(r.writer, r.http, "", time.Time{}, bytes.NewReader(content))
}
