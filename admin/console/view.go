package console

import (
	"html/template"
	"net/url"
	"slices"
)

// view is the value that templates receive.
type view struct {
	Data    any
	Flash   *flash
	Content template.HTML // for the layout

	request      *request
	failure      error // of the submitted form
	failureShown bool
	formID       string // see form.ID
}

// Query returns a query parameter.
func (v *view) Query(name string) string { return v.request.http.URL.Query().Get(name) }

// Path returns a path parameter.
func (v *view) Path(name string) string { return v.request.path(name) }

// With returns the page's URL with some query parameters replaced. An empty value removes its parameter. The
// dialog that the URL has opened is not part of it.
func (v *view) With(pairs ...string) string {
	u := *v.request.http.URL
	query := u.Query()
	query.Del("dialog")
	for pair := range slices.Chunk(pairs, 2) {
		if query.Set(pair[0], pair[1]); pair[1] == "" {
			query.Del(pair[0])
		}
	}
	return (&url.URL{Path: u.Path, RawPath: u.RawPath, RawQuery: query.Encode()}).String()
}

// RawQuery returns the page's query string, with its question mark.
func (v *view) RawQuery() string { return "?" + v.request.http.URL.Query().Encode() }

// Namespace returns the selected namespace.
func (v *view) Namespace() string { return v.request.namespace() }

// Namespaces returns the choices of the namespace selector.
func (v *view) Namespaces() []option {
	names, _ := v.request.namespaces() // the page itself reports a failing API
	return options(v.Namespace(), names)
}

// Select returns the choices of a select element for a query parameter.
func (v *view) Select(name string, choices ...string) []option {
	if selected := v.Query(name); selected != "" {
		return options(selected, choices)
	}
	return options(choices[0], choices)
}

// pager holds the links of a paginated list. A link is empty if there is no such page.
type pager struct{ First, Next string }

// Pager returns the links for a list whose next page starts at cursor.
func (v *view) Pager(cursor string) (p pager) {
	if v.Query("cursor") != "" {
		p.First = v.With("cursor", "")
	}
	if cursor != "" {
		p.Next = v.With("cursor", cursor)
	}
	return p
}

// Failure returns the error of the submitted form, unless the page has shown it.
func (v *view) Failure() string {
	if v.failureShown {
		return ""
	}
	return messageOf(v.failure)
}

// frame holds the values that the layout shows around every page.
type frame struct{ Section, User, Tenant, Node, Version string }

// Frame returns the layout's values. User is empty on the sign-in page.
func (v *view) Frame() frame {
	r := v.request
	f := frame{Section: r.screen.section, Node: r.console.opts.Node, Version: r.console.opts.Version}
	if r.session != nil {
		f.User, f.Tenant = r.session.name, r.session.tenant
	}
	return f
}

// option is a choice of a select element.
type option struct {
	Value    string
	Selected bool
}

// options returns choices, extended by selected if that is missing.
func options(selected string, choices []string) (out []option) {
	if !slices.Contains(choices, selected) {
		out = append(out, option{selected, true})
	}
	for _, c := range choices {
		out = append(out, option{c, c == selected})
	}
	return out
}
