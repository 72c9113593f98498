package httpproto

import (
	"cmp"
	"crypto/tls"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	caches "github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/queue/service"
	"github.com/felixlog/felix/schemas/serde"
)

//go:embed openapi.yaml
var openAPIDocument []byte

// Options configures a Server. All fields are required.
type Options struct {
	Broker  *broker.Broker
	Router  *route.Router
	Queues  *service.Queues
	Caches  *caches.Caches
	RPC     *rpc.Endpoint
	Schemas *serde.Cache
	// Registry returns the schema registry's API, which treats each request as one of an authenticated client.
	Registry func(*auth.Identity, metadata.ClientCredential) http.Handler

	AutoCreateTopics bool
	Memory           *budget.Budget   // for the bodies of requests and responses
	ClusterNow       func() time.Time // the clock from which a delay counts
	TokenNow         func() time.Time // the clock by which tokens expire

	Audit      *audit.Log
	Logger     *zap.Logger
	Registerer prometheus.Registerer
}

// Authenticator returns the client of a request, and a credential for route.Options.Identify. An Overloaded error
// means that the client should try again. The identity may be set despite an error, to name it in the audit log.
type Authenticator func(r *http.Request, from netip.Addr) (*auth.Identity, metadata.ClientCredential, error)

// Server runs the requests of this node's clients, and the operations that other nodes forward. Every broker needs one,
// even without a listener. It is safe for concurrent use.
type Server struct {
	opts    Options
	memory  *budget.Pool
	waits   *route.Waits
	peerLog *zap.Logger
	ready   atomic.Bool

	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// New returns a Server. It starts nothing.
func New(opts Options) *Server {
	f := promauto.With(opts.Registerer)
	s := &Server{
		opts: opts, memory: budget.NewPool(opts.Memory, budget.PoolOptions{TenantPercent: 75, Stall: httpserver.StallPolicy}),
		peerLog: logsample.New(opts.Logger, 5, time.Second),
		requests: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_http_requests_total", Help: "Requests to the HTTP API, by operation and status.",
		}, []string{"operation", "status"}),
		duration: f.NewHistogramVec(prometheus.HistogramOpts{
			Name: "felix_http_request_duration_seconds", Buckets: prometheus.ExponentialBuckets(0.0005, 4, 9),
			Help: "Time until the response to a request of the HTTP API, including a wait that the client has asked for.",
		}, []string{"operation"}),
	}
	s.waits = route.NewWaits(f.NewGauge(prometheus.GaugeOpts{
		Name: "felix_http_waiting_requests", Help: "Requests to the HTTP API that are waiting for a record or a job.",
	}))
	return s
}

// Serve runs the operations of all nodes, including this one, until stop is called.
func (s *Server) Serve() (stop func()) {
	stopExecute, stopWait := executeMethod.Handle(s.opts.RPC, s.serveOperation), waitMethod.Handle(s.opts.RPC,
		s.serveOperation)
	return func() {
		s.EndWaits()
		stopWait()
		stopExecute()
	}
}

// Shared returns the memory and the waits of requests, for the other API on the same listener.
func (s *Server) Shared() (*budget.Pool, *route.Waits) { return s.memory, s.waits }

// EndWaits makes the requests of this node respond without waiting for records, now and later. Call it before shutting
// the listener down. It can be repeated.
func (s *Server) EndWaits() { s.waits.Close() }

// healthPath is the only endpoint that needs no credentials.
const healthPath = "/health"

// endpoint is a request of the API.
type endpoint struct {
	method, path string
	operation    string   // in metrics, and the operationId of openapi.yaml
	query        []string // the allowed parameters
	handle       func(*call) (response, error)
}

func endpoints() []endpoint {
	const (
		topic, key, counter = "/topics/{topic}", "/caches/{cache}/keys/{key...}", "/caches/{cache}/counters/{key...}"
		partition, group    = topic + "/partitions/{partition}", topic + "/queues/{queue}"
	)
	return []endpoint{
		{
			http.MethodPost, topic + "/records", "produce",
			[]string{"key", "partition", "header", "delay_ms", "tombstone", "topic_id", "schema", "message"},
			produceOne,
		},
		{http.MethodPost, topic + "/batch", "produce_records", []string{"topic_id"}, produceRecords},
		{http.MethodPost, topic, "produce_batch", []string{"topic_id"}, produceBatch},
		{http.MethodPost, partition, "produce_batch_to_partition", []string{"topic_id"}, produceBatch},
		{
			http.MethodGet, partition + "/records", "read",
			[]string{"from", "from_time_ms", "limit", "wait_ms", "encoding"},
			readRecords,
		},
		{http.MethodGet, topic + "/partitions", "list_partitions", nil, listPartitions},
		{http.MethodGet, group, "describe_queue", nil, describeQueue},
		{http.MethodPost, group + "/cancel", "cancel", nil, cancelJob},
		{
			http.MethodGet, group + "/dead-letters", "list_dead_letters",
			[]string{"filter", "from", "limit", "encoding"},
			listDeadLetters,
		},
		{http.MethodGet, group + "/jobs", "list_jobs", []string{"state", "filter", "from", "limit", "encoding"}, listJobs},
		{http.MethodGet, group + "/jobs/{partition}/{offset}", "describe_job", []string{"encoding"}, describeJob},
		{http.MethodPost, group + "/redrive", "redrive", nil, changeDeadLetters(false, "group_redrive")},
		{http.MethodPost, group + "/discard", "discard", nil, changeDeadLetters(true, "group_discard")},
		{http.MethodPost, group + "/claim", "claim", nil, claimJobs},
		{http.MethodPost, group + "/ack", "ack", nil, finishJobs(service.AckAccept)},
		{http.MethodPost, group + "/nack", "nack", nil, finishJobs(service.AckRelease)},
		{http.MethodPost, group + "/extend", "extend", nil, finishJobs(service.AckRenew)},
		{http.MethodPost, group + "/reject", "reject", nil, finishJobs(service.AckReject)},
		{http.MethodGet, topic + "/schedules", "list_schedules", []string{"from", "limit"}, listSchedules},
		{http.MethodGet, topic + "/schedules/{name}", "get_schedule", nil, getSchedule},
		{http.MethodPut, topic + "/schedules/{name}", "put_schedule", []string{"schema", "message"}, putSchedule},
		{http.MethodDelete, topic + "/schedules/{name}", "delete_schedule", nil, deleteSchedule},
		{http.MethodPost, topic + "/schedules/{name}/pause", "pause_schedule", nil, controlSchedule(schedule.Pause)},
		{http.MethodPost, topic + "/schedules/{name}/resume", "resume_schedule", nil, controlSchedule(schedule.Resume)},
		{http.MethodPost, topic + "/schedules/{name}/run", "run_schedule", nil, controlSchedule(schedule.Run)},
		{http.MethodGet, "/schedules", "list_all_schedules", []string{"from", "limit"}, listAllSchedules},
		{http.MethodGet, key, "get_key", nil, getKey},
		{http.MethodPut, key, "put_key", []string{"ttl_ms"}, putKey},
		{http.MethodDelete, key, "delete_key", nil, deleteKey},
		{http.MethodGet, counter, "get_counter", nil, getCounter},
		{http.MethodPost, counter, "add_to_counter", nil, addToCounter},
		{http.MethodDelete, counter, "delete_counter", nil, deleteCounter},
		{http.MethodGet, healthPath, "health", nil, checkHealth},
	}
}

// NewHTTPServer returns a server for the API. conf may be nil.
func (s *Server) NewHTTPServer(authenticate Authenticator, conf *tls.Config) *http.Server {
	mux, methods := http.NewServeMux(), map[string][]string{}
	for _, e := range endpoints() {
		methods[e.path] = append(methods[e.path], e.method)
		duration := s.duration.WithLabelValues(e.operation)
		mux.HandleFunc(e.method+" "+e.path, func(w http.ResponseWriter, r *http.Request) {
			start := time.Now()
			s.handle(w, r, &e, authenticate)
			duration.Observe(time.Since(start).Seconds())
		})
	}
	reject := func(w http.ResponseWriter, status int, code, message string) {
		s.respond(w, "unknown", (&apiError{HTTP: errcode.HTTP{Status: status, Code: code}, message: message}).response())
	}
	for pattern, allowed := range methods {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Allow", strings.Join(allowed, ", "))
			reject(w, http.StatusMethodNotAllowed, "method_not_allowed", "use "+strings.Join(allowed, " or "))
		})
	}
	unknown := func(w http.ResponseWriter, _ *http.Request) {
		reject(w, http.StatusNotFound, "not_found", "there is no such request: see /openapi.yaml")
	}
	// mux would redirect the last two
	for _, pattern := range []string{"/", "/caches/{cache}/keys", "/caches/{cache}/counters"} {
		mux.HandleFunc(pattern, unknown)
	}
	mux.HandleFunc("GET /openapi.yaml", func(w http.ResponseWriter, _ *http.Request) {
		s.respond(w, "openapi", response{
			status: http.StatusOK, contentType: "text/plain; charset=utf-8", body: openAPIDocument,
		})
	})
	return httpserver.New(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// mux would redirect such a path, and the client would then use another key.
		if p := r.URL.EscapedPath(); p != "/" && path.Clean(p) != strings.TrimSuffix(p, "/") {
			reject(w, http.StatusBadRequest, "invalid_request",
				"the path has an empty or relative segment: percent-encode the key")
			return
		}
		mux.ServeHTTP(w, r)
	}), conf, auth.MaxTokenBytes, s.peerLog)
}

func (s *Server) handle(w http.ResponseWriter, r *http.Request, e *endpoint, authenticate Authenticator) {
	c := &call{s: s, r: r, ctx: r.Context()}
	c.transfer = httpserver.NewTransfer(w, r, &c.memory)
	defer s.memory.Release(&c.memory)
	var resp response
	err := c.begin(e, authenticate)
	if err == nil {
		resp, err = e.handle(c)
	}
	if err != nil {
		resp = c.errorOf(err).response()
		s.memory.Release(&c.memory)
		// Most clients read no response until they have sent the whole request. The read timeout limits this.
		if r.Header.Get("Expect") == "" {
			_, _ = io.CopyN(io.Discard, r.Body, maxValueBytes)
		}
	}
	// A slow reader keeps only its response in memory.
	if len(resp.body) > httpserver.SmallBytes {
		s.memory.Resize(&c.memory, int64(cap(resp.body)))
	} else {
		s.memory.Release(&c.memory)
	}
	s.respond(c.transfer, e.operation, resp)
}

// begin authenticates the client and checks the query.
func (c *call) begin(e *endpoint, authenticate Authenticator) error {
	if e.path == healthPath {
		return nil
	}
	if httpserver.IsChangeByWebPage(c.r) {
		return errcode.New(errcode.UnauthorizedTopic, "web pages cannot use this API: "+
			"send the request from a server, without the headers Origin and Sec-Fetch-Site")
	}
	from, _ := netip.ParseAddrPort(c.r.RemoteAddr) // an unknown address fails closed
	client, credential, err := authenticate(c.r, from.Addr().Unmap())
	if err == nil {
		if err := connlimit.MarkAuthenticated(c.ctx, client.Owner()); err != nil {
			return errcode.Newf(errcode.LimitExceeded, "%w", err)
		}
		c.credential, c.memory.Owner = credential, client.Owner()
		c.setClient(client)
		return c.parseQuery(e.query)
	}
	if errcode.Of(err) == errcode.Overloaded {
		return err
	}
	if client != nil {
		c.s.opts.Audit.AuthenticationFailed(actorOf(client), auth.DetailOf(err))
	}
	return errcode.New(errcode.AuthenticationFailed, errcode.ClientMessage(err))
}

// protocol names this API in the audit log.
const protocol = "http"

func actorOf(id *auth.Identity) audit.Actor {
	return audit.Actor{Protocol: protocol, Address: id.Address, Tenant: id.Tenant, Principal: id.Principal}
}

type response struct {
	status      int
	contentType string // empty for JSON
	body        []byte
	etag        string
	retryAfter  time.Duration
	// nextPart, if not nil, returns the next part of the body, or nil after the last.
	nextPart func() []byte
}

// These header values are shared by all responses, and must not be modified.
var noSniff, noStore = []string{"nosniff"}, []string{"no-store"}

// respond writes resp. It assigns the usual headers under their canonical names, which is cheaper than Header.Set.
func (s *Server) respond(w http.ResponseWriter, operation string, resp response) {
	s.requests.WithLabelValues(operation, strconv.Itoa(resp.status)).Inc()
	h := w.Header()
	h["X-Content-Type-Options"], h["Cache-Control"] = noSniff, noStore
	if resp.etag != "" {
		h["Etag"] = []string{resp.etag}
	}
	switch resp.status {
	case http.StatusUnauthorized:
		h.Set("WWW-Authenticate", `Basic realm="felix"`)
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		h.Set("Retry-After", strconv.Itoa(int(resp.retryAfter/time.Second)+1))
	}
	if resp.status != http.StatusNoContent && resp.status != http.StatusNotModified {
		h["Content-Type"] = []string{cmp.Or(resp.contentType, "application/json")}
		if resp.nextPart == nil {
			h["Content-Length"] = []string{strconv.Itoa(len(resp.body))}
		}
	}
	w.WriteHeader(resp.status)
	for len(resp.body) > 0 {
		// A write fails only if the client has left.
		if _, err := w.Write(resp.body); err != nil || resp.nextPart == nil {
			return
		}
		resp.body = resp.nextPart()
	}
}

// apiError is an error as the client gets it.
type apiError struct {
	errcode.HTTP
	message      string
	retryAfter   time.Duration
	resumeOffset *ids.Offset
}

func (e *apiError) Error() string { return e.message }

// errorBody is the JSON form of an apiError. ErrorCode is for the clients of Confluent's REST proxy.
type errorBody struct {
	Code         string      `json:"code"`
	Message      string      `json:"message"`
	ErrorCode    int         `json:"error_code,omitempty"`
	ResumeOffset *ids.Offset `json:"resume_offset,omitempty"`
}

func (e *apiError) response() response {
	resp := jsonResponse(e.Status, errorBody{e.Code, e.message, e.Status*100 + 1, e.resumeOffset})
	resp.retryAfter = e.retryAfter
	return resp
}

// errorOf converts the error of a request.
func (c *call) errorOf(err error) *apiError {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*service.PartitionError](err); ok { // a client can continue with the next partition
		named := *c.errorOf(e.Err)
		named.message = fmt.Sprintf("partition %d: %s", e.Partition, named.message)
		return &named
	}
	switch {
	case !errcode.IsSensitive(err):
	case c.ctx.Err() != nil:
		err = broker.ErrUnacknowledged // the client has left, which is no fault to log
	default:
		c.s.peerLog.Warn("request failed", zap.Error(err))
	}
	e := &apiError{HTTP: errcode.Of(err).HTTP(), message: errcode.ClientMessage(err)}
	if overload, ok := errors.AsType[*errcode.OverloadError](err); ok {
		e.retryAfter = overload.RetryAfter
		if overload.Reason == errcode.TenantQuota {
			e.HTTP = errcode.HTTPQuotaExceeded
		}
	}
	if e.HTTP == errcode.HTTPOutcomeUnknown && c.r.Method == http.MethodGet {
		e.HTTP = errcode.HTTPUnavailable // a read has no outcome
	} else if e.HTTP == errcode.HTTPOutcomeUnknown {
		e.message = "the request may or may not have taken effect: " + e.message
	}
	return e
}
