package console

import (
	"bytes"
	"context"
	"errors"
	"html/template"
	"net/http"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
)

const (
	requestTimeout = 10 * time.Second // for loading a page or running an action
	maxFormBytes   = 4 << 20
	// smallFormBytes limits the forms that need no session. A larger form counts as a transfer.
	smallFormBytes = 16 << 10
	// maxTransfers limits a node's concurrent downloads and large forms, which are held in memory.
	maxTransfers = 4
	// maxSchemaPages limits the pages with a large schema in the same way. They have slots of their own, because a
	// request that waits for a slot interrupts the slow holders, and a page must not interrupt a download.
	maxSchemaPages = 8
)

// screen describes one URL of the console. Either load or serve is set.
type screen struct {
	path     string // net/http pattern below Root
	section  string // the navigation item to highlight
	template string // pattern of files in templates, without .html; they define "title" and "content"

	// load returns the template's data.
	load func(*request) (any, error)
	// actions holds the page's forms, by the value of their "action" field.
	actions map[string]action
	// serve writes the response itself, without a time limit.
	serve func(*request) error
}

func allScreens() []screen {
	return slices.Concat(
		overviewScreens(),
		streamScreens(),
		recordScreens(),
		schemaScreens(),
		groupScreens(),
		queueScreens(),
		scheduleScreens(),
		transactionScreens(),
		cacheScreens(),
		mirrorScreens(),
		nodeScreens(),
		accessScreens(),
	)
}

// signedIn returns the handler of s, which requires a session.
func (c *Console) signedIn(s *screen) http.HandlerFunc {
	return func(w http.ResponseWriter, hr *http.Request) {
		ctx, cancel := context.WithCancel(hr.Context())
		defer cancel()
		r := &request{console: c, screen: s, writer: w, http: hr, ctx: ctx}
		r.schemas.request = r
		defer r.schemas.expire(0)
		defer func() {
			if r.endTransfer != nil {
				r.endTransfer()
			}
		}()
		err := r.authenticate()
		if err == nil {
			defer context.AfterFunc(r.session.ctx, cancel)()
			r.session.trackRequest(+1)
			defer r.session.trackRequest(-1)
			err = r.dispatch()
		}
		r.finish(err)
	}
}

func (r *request) dispatch() error {
	switch {
	case r.http.Method == http.MethodPost:
		return r.submit()
	case r.screen.serve != nil:
		return r.screen.serve(r)
	default:
		return r.show(nil)
	}
}

// finish reports err, if there is one, in the form that the browser expects.
func (r *request) finish(err error) {
	switch {
	case r.stream != nil:
		r.stream.close(err)
	case err == nil:
	case errors.Is(err, errSessionEnded):
		r.redirectToSignIn()
	case r.isBackground():
		http.Error(r.writer, messageOf(err), statusOf(err))
	default:
		r.screen = &screen{section: r.screen.section, template: "error"}
		r.render(statusOf(err), &view{request: r, Data: errorPage{statusOf(err), messageOf(err)}})
	}
}

type errorPage struct {
	Status  int
	Message string
}

// limitTime applies requestTimeout to r.ctx until restore is called.
func (r *request) limitTime() (restore func()) { return r.limitTimeTo(requestTimeout) }

func (r *request) limitTimeTo(timeout time.Duration) (restore func()) {
	parent := r.ctx
	ctx, cancel := r.session.clients.clock.WithTimeout(parent, timeout)
	r.ctx = ctx
	return func() {
		cancel()
		r.ctx = parent
	}
}

// show loads and renders the page. failure is the error of the submitted form, if there was one.
func (r *request) show(failure error) error {
	defer r.limitTime()()
	data, err := r.screen.load(r)
	if err != nil {
		return err
	}
	v, status := &view{request: r, Data: data, failure: failure}, http.StatusOK
	if failure != nil {
		status = http.StatusUnprocessableEntity
	} else if !r.isBackground() {
		v.Flash = r.session.swapFlash(nil)
	}
	r.render(status, v)
	return nil
}

// render writes a whole page. The content is rendered first, so that the layout knows whether it showed v.failure.
func (r *request) render(status int, v *view) {
	content, err := execute(r.screen.template, "content", v)
	var page string
	if err == nil {
		v.Content = template.HTML(content) //nolint:gosec // html/template produced it
		page, err = execute(r.screen.template, "layout", v)
	}
	if err != nil {
		r.console.opts.Logger.Error("cannot render a page", zap.String("template", r.screen.template), zap.Error(err))
		http.Error(r.writer, "The page could not be rendered. See the node's log.", http.StatusInternalServerError)
		return
	}
	r.writeHTML(status, page)
}

func (r *request) writeHTML(status int, html string) {
	r.writer.Header().Set("Content-Type", "text/html; charset=utf-8")
	r.writer.WriteHeader(status)
	_, _ = r.writer.Write([]byte(html)) // the browser may have gone
}

// templates caches the parsed templates by file name.
var templates sync.Map

// execute renders a template that is defined in file or in the layout.
func execute(file, name string, data any) (string, error) {
	t, ok := templates.Load(file)
	if !ok {
		parsed, err := template.New("").Funcs(templateFuncs).
			ParseFS(assets, "templates/layout.html", "templates/payload.html", "templates/preview.html",
				"templates/queue-parts.html", "templates/schedule-list.html", "templates/"+file+".html")
		if err != nil {
			return "", err
		}
		t, _ = templates.LoadOrStore(file, parsed)
	}
	var out bytes.Buffer
	err := t.(*template.Template).ExecuteTemplate(&out, name, data)
	return out.String(), err
}
