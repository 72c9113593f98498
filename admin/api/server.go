package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/metadata"
)

// ErrServerClosed is returned by Serve and ServeBootstrap after Close.
var ErrServerClosed = errors.New("api: server closed")

// Limits on the resources that slow or idle clients can hold.
const (
	headerTimeout   = 10 * time.Second
	readTimeout     = 30 * time.Second
	responseTimeout = time.Minute
	idleTimeout     = 2 * time.Minute
	maxHeaderBytes  = 32 << 10
	bodyTimeout     = 10 * time.Second // measured from the start of the body read

	// Limits on concurrent body reads: in total, per principal and per IP address. Further requests wait. The
	// per-client limits keep one stalled client from blocking the others.
	maxReads           = 256
	maxReadsPerAccount = 16 // includes requests that are being processed
	maxReadsPerAddress = 32
	maxWorkers         = 64 // requests with a body that are processed concurrently

	// maxGetsPerAccount limits the GET requests of one principal, whose responses can be large, until they are written.
	maxGetsPerAccount = 16
)

// Server serves the REST API and the bootstrap endpoints.
type Server struct {
	opts         Options
	logger       *zap.Logger
	peerLog      *zap.Logger // sampled, for messages that clients can trigger
	metrics      *metrics
	api          *router
	bootstrap    *router
	readSlots    chan struct{}   // semaphore for body reads
	accountSlots *keyedSemaphore // per principal: bodies being read or processed
	getSlots     *keyedSemaphore // per principal: GET requests
	addressSlots *keyedSemaphore // per IP address: bodies being read
	workerSlots  chan struct{}   // semaphore for processing requests with a body
	draining     atomic.Bool
	ready        readinessCache

	httpAPI, httpBootstrap *http.Server
	closers                [2]*httpserver.Closer
}

// New returns a Server. It starts no goroutines; call Serve and ServeBootstrap to handle requests.
func New(opts Options) (*Server, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	s := &Server{
		opts:         opts,
		logger:       opts.Logger.Named("api"),
		peerLog:      logsample.New(opts.Logger.Named("api"), 5, time.Second),
		metrics:      newMetrics(opts.Registerer),
		api:          newRouter(apiRoutes),
		bootstrap:    newRouter(bootstrapRoutes(opts.Bootstrap)),
		readSlots:    make(chan struct{}, maxReads),
		accountSlots: newKeyedSemaphore(maxReadsPerAccount),
		getSlots:     newKeyedSemaphore(maxGetsPerAccount),
		addressSlots: newKeyedSemaphore(maxReadsPerAddress),
		workerSlots:  make(chan struct{}, maxWorkers),
	}
	s.httpAPI = s.newHTTP(s.api)
	s.httpAPI.Handler = s.withConsole(s.httpAPI.Handler)
	s.httpBootstrap = s.newHTTP(s.bootstrap)
	s.closers = [2]*httpserver.Closer{httpserver.NewCloser(s.httpAPI), httpserver.NewCloser(s.httpBootstrap)}
	for h, conf := range map[*http.Server]*tls.Config{s.httpAPI: opts.TLS, s.httpBootstrap: opts.Bootstrap.TLS} {
		if conf != nil {
			h.TLSConfig = conf.Clone()
			h.TLSConfig.NextProtos = []string{"http/1.1"}
		}
	}
	return s, nil
}

// newHTTP returns an HTTP/1.1 server for the routes of t.
func (s *Server) newHTTP(t *router) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	handler := s.handler(t)
	if s.opts.Hosts != nil {
		handler = s.opts.Hosts.Protect(handler)
	}
	return &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: headerTimeout, ReadTimeout: readTimeout, WriteTimeout: responseTimeout,
		IdleTimeout: idleTimeout, ConnContext: connlimit.ConnContext,
		MaxHeaderBytes: maxHeaderBytes, Protocols: protocols, DisableGeneralOptionsHandler: true,
		ErrorLog: httpserver.ErrorLog(s.logger, zap.DebugLevel),
	}
}

func (s *Server) handler(t *router) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.serve(t, w, r) })
}

// withConsole passes the console's paths to the console, which checks host names itself, and the others to next.
func (s *Server) withConsole(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if s.opts.Console != nil && (r.URL.Path == "/" || first == "console") {
			s.opts.Console.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// ServeHTTP handles a request from this process as the API listener would, but for any host name.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.withConsole(s.handler(s.api)).ServeHTTP(w, r)
}

// Serve serves the API on ln, using TLS if configured. It returns ErrServerClosed after Close.
func (s *Server) Serve(ln net.Listener) error {
	ln = s.limit(ln)
	if s.httpAPI.TLSConfig != nil {
		return closedError(s.httpAPI.ServeTLS(ln, "", ""))
	}
	return closedError(s.httpAPI.Serve(ln))
}

// ServeBootstrap serves the bootstrap routes on ln, which must not be reachable by untrusted hosts.
func (s *Server) ServeBootstrap(ln net.Listener) error {
	ln = s.limit(ln)
	if s.httpBootstrap.TLSConfig != nil {
		return closedError(s.httpBootstrap.ServeTLS(ln, "", ""))
	}
	return closedError(s.httpBootstrap.Serve(ln))
}

func (s *Server) limit(ln net.Listener) net.Listener {
	return connlimit.Listen(ln, connlimit.Options{
		Max: s.opts.MaxConnections, MaxPerIP: maxConnectionsPerAddress, ExemptLoopback: true,
	})
}

// closedError translates http.ErrServerClosed to ErrServerClosed.
func closedError(err error) error {
	if errors.Is(err, http.ErrServerClosed) {
		return ErrServerClosed
	}
	return err
}

// Drain makes the readiness probe fail so that clients move to another node. Requests are still served.
func (s *Server) Drain() { s.draining.Store(true) }

// Close stops the listeners and waits for in-flight requests. If ctx is done first, it aborts them and returns an
// error. Close may be called more than once.
func (s *Server) Close(ctx context.Context) error {
	s.Drain()
	var errs [2]error
	var wg sync.WaitGroup
	for i, closer := range s.closers {
		wg.Go(func() {
			if err := closer.Close(ctx); err != nil {
				errs[i] = fmt.Errorf("api: aborted in-flight requests: %w", err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs[:]...)
}

// call holds the state of one in-flight API request.
type call struct {
	server   *Server
	route    *route
	params   map[string]string // path parameters
	request  *http.Request
	writer   http.ResponseWriter
	ctx      context.Context //nolint:containedctx // request-scoped; limits waits before the proposal
	image    *metadata.Image // loaded after authentication and refreshed by readBody
	identity *auth.Identity  // nil on unauthenticated routes
	verified *auth.Identity  // as authenticated; refresh derives identity from it
	body     any             // decoded by readBody and written to the audit log, so it must not hold secrets
	previews bool            // the call is the dry run of an action, which is not audited
	releases []func()        // release the slots that the call holds
	written  func()          // if not nil, called after the response is written
}

// deferRelease registers release to run when the handler returns.
func (c *call) deferRelease(release func()) { c.releases = append(c.releases, release) }

// releaseFrom runs and removes c.releases[since:], in reverse order.
func (c *call) releaseFrom(since int) {
	for len(c.releases) > since {
		last := len(c.releases) - 1
		c.releases[last]()
		c.releases = c.releases[:last]
	}
}

// serve routes and handles one request, writes the response and records metrics.
func (s *Server) serve(t *router, w http.ResponseWriter, r *http.Request) {
	began := s.opts.Now()
	s.metrics.inFlight.Inc()
	defer s.metrics.inFlight.Dec()
	ctx, cancel := context.WithTimeout(r.Context(), s.opts.WriteTimeout)
	defer cancel()
	template := noRoute
	rt, params, methods, err := t.find(r)
	var a response
	if err == nil {
		template = rt.path
		c := &call{server: s, route: rt, params: params, request: r, writer: w, ctx: ctx}
		if a, err = s.dispatch(c); c.written != nil {
			defer c.written()
		}
	}
	if err != nil {
		e := toAPIError(err)
		if e.message == noResponse && r.Method != http.MethodGet && r.URL.Query().Get("dry_run") != "true" {
			e = newError(e.status, e.code, noResponse+"; the change may still take effect")
		}
		if e.status >= http.StatusInternalServerError {
			s.peerLog.Warn("request failed", zap.String("method", r.Method), zap.String("route", template),
				zap.Int("status", e.status), zap.Error(err))
		}
		if methods != nil {
			w.Header().Set("Allow", strings.Join(methods, ", "))
		}
		if e.status == http.StatusUnauthorized {
			w.Header().Set("WWW-Authenticate", "Bearer")
		}
		a = response{e.status, apitypes.Error{Code: e.code, Message: e.message, Index: indexOf(e)}}
	}
	s.write(w, a)
	s.metrics.observe(template, a.status, s.opts.Now().Sub(began))
}

// indexOf returns the batch item index of e, or nil if it has none.
func indexOf(e *apiError) *int {
	if e.index < 0 {
		return nil
	}
	return &e.index
}

// dispatch authenticates the call and runs its handler, converting a panic to a 500 error. It releases the call's
// shared slots before the response is written, so that slow readers cannot block other principals.
func (s *Server) dispatch(c *call) (a response, err error) {
	defer c.releaseFrom(0)
	defer func() {
		if p := recover(); p != nil {
			s.logger.Error("handler panicked", zap.String("method", c.request.Method),
				zap.String("route", c.route.path), zap.Any("panic", p), zap.StackSkip("stack", 1))
			a, err = response{}, errPanic
		}
	}()
	if err := s.authenticate(c); err != nil {
		return response{}, err
	}
	if s.opts.CallLeader != nil && c.route.method != http.MethodGet {
		if !c.route.isRelayed() {
			return response{}, errNoSigningKeys
		}
		return c.relay()
	}
	if id := c.identity; id != nil && c.route.method == http.MethodGet {
		if c.written, err = s.getSlots.acquire(c.ctx, id.Tenant+"/"+id.Principal); err != nil {
			return response{}, err
		}
	}
	if err := c.rejectUnusedInput(); err != nil {
		return response{}, err
	}
	if err := c.sync(); err != nil {
		return response{}, err
	}
	if err := c.refresh(); err != nil {
		return response{}, err
	}
	a, err = c.route.handle(c)
	c.auditChange(a, err)
	return a, err
}

// errPanic is reported to the client as an internal error.
var errPanic = errors.New("api: handler panicked")

// propose submits cmd to the controller. The command is rejected if the caller's tenant has been deleted or
// re-created since authentication. The error covers the command as a whole; the caller must check per-item errors.
func (c *call) propose(cmd metadata.Command) (metadata.Result, error) {
	if err := c.server.opts.Access.CheckChange(cmd); err != nil {
		return metadata.Result{}, badRequest("%s", errcode.ClientMessage(err))
	}
	if id := c.identity; id != nil {
		cmd = guard(id, cmd)
	}
	// Start a new timeout so that time spent reading the body does not count.
	ctx, cancel := context.WithTimeout(c.request.Context(), c.server.opts.WriteTimeout)
	defer cancel()
	res, err := c.server.opts.Controller.Propose(ctx, cmd)
	if err == nil {
		err = res.Err
	}
	return res, err
}

// guard wraps cmd so that the controller charges id for it.
func guard(id *auth.Identity, cmd metadata.Command) metadata.Guarded {
	return metadata.Guarded{
		Tenant: id.Tenant, Incarnation: id.Incarnation, User: id.Owner().User, Command: cmd,
		Operator: id.Grants.AllowedCluster(auth.TenantManage) || id.Grants.AllowedCluster(auth.NodeManage),
	}
}

// execute proposes cmd and returns a 204 response on success.
func (c *call) execute(cmd metadata.Command) (response, error) {
	if _, err := c.propose(cmd); err != nil {
		return response{}, err
	}
	return noContent(), nil
}
