package sqsproto

import (
	"context"
	"crypto/rand"
	"encoding/json/v2"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

const (
	targetPrefix = "AmazonSQS."
	// maxRequestBytes holds the largest batch, even if JSON escapes each of its bytes.
	maxRequestBytes = 8 << 20
	// copies is the most copies of a request's or a response's data that exist at a time.
	copies = 4
	// clientID is the name of all SQS clients in Kafka's client quotas.
	clientID = "felix-sqs"
)

// Options configures a Server. All fields are required.
type Options struct {
	Broker  *broker.Broker
	Queues  *service.Queues
	Clients *access.HTTPAuthenticator
	// These are shared with the HTTP API. Memory must have httpserver.StallPolicy.
	Memory *budget.Pool
	Waits  *route.Waits

	ClusterNow func() time.Time // the clock from which a delay counts
	TokenNow   func() time.Time // the clock by which tokens expire

	Audit      *audit.Log
	Logger     *zap.Logger
	Registerer prometheus.Registerer
}

// Server runs the requests of SQS clients. It is safe for concurrent use.
type Server struct {
	opts    Options
	peerLog *zap.Logger

	requests                     *prometheus.CounterVec
	duration                     *prometheus.HistogramVec
	failedReceives, staleDeletes prometheus.Counter
}

// New returns a Server. It starts nothing.
func New(opts Options) *Server {
	f := promauto.With(opts.Registerer)
	return &Server{
		opts: opts, peerLog: logsample.New(opts.Logger, 5, time.Second),
		requests: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_sqs_requests_total", Help: "Requests to the SQS API, by action and by error, which may be none.",
		}, []string{"action", "error"}),
		duration: f.NewHistogramVec(prometheus.HistogramOpts{
			Name: "felix_sqs_request_duration_seconds", Buckets: prometheus.ExponentialBuckets(0.0005, 4, 9),
			Help: "Time until the response to a request of the SQS API, including a wait that the client has asked for.",
		}, []string{"action"}),
		failedReceives: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_sqs_failed_receives_total",
			Help: "SQS receives that returned no messages because their queue was unavailable or a quota was exceeded.",
		}),
		staleDeletes: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_sqs_stale_deletes_total",
			Help: "SQS deletions without effect, because the message had been received again or purged.",
		}),
	}
}

// actions holds the handlers. Each returns the value to encode as the response.
var actions = map[string]func(*call) (any, error){
	"SendMessage": decoded(sendMessage), "SendMessageBatch": decoded(sendMessageBatch),
	receiveAction:   decoded(receiveMessage),
	"DeleteMessage": decoded(deleteMessage), "DeleteMessageBatch": decoded(deleteMessageBatch),
	"ChangeMessageVisibility": decoded(changeVisibility), "ChangeMessageVisibilityBatch": decoded(changeVisibilityBatch),
	"CreateQueue": decoded(createQueue), "GetQueueUrl": decoded(getQueueURL), "ListQueues": decoded(listQueues),
	"GetQueueAttributes": decoded(getQueueAttributes), "SetQueueAttributes": decoded(setQueueAttributes),
	"PurgeQueue": decoded(purgeQueue), "DeleteQueue": decoded(deleteQueue),
}

// empty is the response of an action without a result.
type empty struct{}

// Before returns a handler that serves the requests of AWS SDKs, and passes all others to next.
func (s *Server) Before(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch action, isSQS := strings.CutPrefix(r.Header.Get("X-Amz-Target"), targetPrefix); {
		case isSQS && r.Method == http.MethodPost:
			s.handle(w, r, action)
		case access.HasSignature(r):
			s.requests.WithLabelValues(unknownAction, unsupportedOperation).Inc()
			discardBody(r)
			respond(w, http.StatusBadRequest, "text/xml", []byte(queryProtocolError))
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// unknownAction keeps the set of labels closed.
const unknownAction = "unknown"

// call is one request.
type call struct {
	s   *Server
	r   *http.Request
	ctx context.Context // ends when the client disconnects

	signature  *access.Signature // nil if the request has none
	body       []byte
	client     *auth.Identity
	credential metadata.ClientCredential
	memory     budget.Reservation
	transfer   *httpserver.Transfer
}

func (s *Server) handle(w http.ResponseWriter, r *http.Request, action string) {
	start := time.Now()
	c := &call{s: s, r: r, ctx: r.Context()}
	c.transfer = httpserver.NewTransfer(w, r, &c.memory)
	defer s.opts.Memory.Release(&c.memory)
	run, err := actions[action], c.begin()
	var result any
	switch {
	case run == nil:
		if err == nil {
			err = newError(unsupportedOperation, "Felix does not support the action %.64q", action)
		}
		action = unknownAction
	case err == nil:
		result, err = run(c)
	}
	if action == receiveAction && err != nil && c.errorOf(err).isTransient() {
		c.pauseFailedReceive(start, err)
		result, err = empty{}, nil // an error would make Celery's workers exit
	}
	status, name := http.StatusOK, "none"
	if err != nil {
		e := c.errorOf(err)
		status, name, result = e.status(), e.name, e.body()
		w.Header().Set("X-Amzn-Query-Error", e.queryError())
	}
	body, _ := json.Marshal(result, responseJSON) // no response has a type that could fail
	// A slow reader keeps only its response in memory.
	if len(body) > httpserver.SmallBytes {
		s.opts.Memory.Resize(&c.memory, int64(cap(body)))
	} else {
		s.opts.Memory.Release(&c.memory)
	}
	if c.body == nil {
		discardBody(r)
	}
	respond(c.transfer, status, "application/x-amz-json-1.0", body)
	s.requests.WithLabelValues(action, name).Inc()
	s.duration.WithLabelValues(action).Observe(time.Since(start).Seconds())
}

// discardBody precedes an early error, because most clients read no response until they have sent their request.
func discardBody(r *http.Request) {
	if r.Header.Get("Expect") == "" {
		_, _ = io.CopyN(io.Discard, r.Body, maxRequestBytes) // the read timeout limits this
	}
}

func respond(w http.ResponseWriter, status int, contentType string, body []byte) {
	h := w.Header()
	h["Content-Type"], h["Content-Length"] = []string{contentType}, []string{strconv.Itoa(len(body))}
	h["X-Content-Type-Options"], h["X-Amzn-Requestid"] = []string{"nosniff"}, []string{rand.Text()}
	w.WriteHeader(status)
	_, _ = w.Write(body) // fails only if the client has left
}

// begin authenticates the client and reads the body.
func (c *call) begin() error {
	if httpserver.IsChangeByWebPage(c.r) {
		return newError(accessDenied, "web pages cannot use this API: "+
			"send the request from a server, without the headers Origin and Sec-Fetch-Site")
	}
	if access.HasSignature(c.r) {
		c.signature = new(access.ParseSignature(c.r))
	}
	if c.signature == nil || !c.signature.NamesUser() {
		if err := c.authenticate(); err != nil {
			return err
		}
		return c.readBody()
	}
	// The signature covers the body, so its memory has no owner at first.
	if err := c.readBody(); err != nil {
		return err
	}
	if err := c.authenticate(); err != nil {
		return err
	}
	return c.Reserve(len(c.body))
}

func (c *call) authenticate() error {
	from, _ := netip.ParseAddrPort(c.r.RemoteAddr) // an unknown address fails closed
	client, credential, err := c.s.opts.Clients.AuthenticateSigned(c.r, from.Addr().Unmap(), c.signature, c.body)
	switch {
	case errcode.Of(err) == errcode.Overloaded:
		return err
	case err != nil:
		if client != nil {
			c.s.opts.Audit.AuthenticationFailed(audit.Actor{
				Protocol: service.SQSProtocol, Address: client.Address, Tenant: client.Tenant, Principal: client.Principal,
			}, auth.DetailOf(err))
		}
		return c.authenticationError(err)
	}
	if err := connlimit.MarkAuthenticated(c.ctx, client.Owner()); err != nil {
		return errcode.Newf(errcode.LimitExceeded, "%w", err)
	}
	c.s.opts.Memory.Release(&c.memory) // a reservation cannot change its owner
	c.client, c.credential, c.memory.Owner = client, credential, client.Owner()
	return nil
}

func (c *call) authenticationError(err error) error {
	switch {
	case c.signature != nil && c.signature.NamesUser():
		return newError(signatureDoesNotMatch, "%s", errcode.ClientMessage(err))
	case c.signature != nil:
		return newError(invalidClientTokenID, "the access key ID is not one of Felix: "+
			"create a key pair with felixctl user create --key-pair, or with user rotate --key-pair")
	}
	return newError(invalidClientTokenID, "%s", errcode.ClientMessage(err))
}

func (c *call) readBody() (err error) {
	c.body, err = c.transfer.ReadBody(c.r, maxRequestBytes, c.s.opts.Memory, copies)
	switch {
	case errors.Is(err, httpserver.ErrTooLarge):
		return invalidf("%v: the limit is %d bytes", err, maxRequestBytes)
	case errors.Is(err, httpserver.ErrNoMemory), errors.Is(err, httpserver.ErrStalled):
		return errcode.Newf(errcode.Overloaded, "%w", err)
	case err != nil:
		return invalidf("%v", err)
	}
	return nil
}

// Identity implements service.Client.
func (c *call) Identity() (*auth.Identity, metadata.ClientCredential, error) {
	current, err := c.client.CurrentAt(c.s.opts.TokenNow())
	return current, c.credential, err
}

// Reserve implements service.Client.
func (c *call) Reserve(bytes int) error {
	c.s.opts.Memory.Release(&c.memory)
	if bytes <= httpserver.SmallBytes {
		return nil
	}
	return httpserver.Reserve(c.ctx, c.s.opts.Memory, &c.memory, copies*int64(bytes))
}

// ForwardVersion3 implements service.Client. No SQS queue exists before metadata version 4.
func (*call) ForwardVersion3(context.Context, ids.BrokerID, *service.Header, any) (any, error) {
	return nil, route.ErrMalformed
}

func (c *call) queues() service.SQS { return c.s.opts.Queues.SQS(c.ctx, c) }

// chargeQuota adds bytes to the client's Kafka quota. It fails if that is exceeded, so call it with 0 first.
func (c *call) chargeQuota(rate metadata.QuotaRate, bytes int) error {
	if c.s.opts.Broker.Quotas().ChargeClientQuota(broker.KafkaCallerOf(c.client), clientID, rate, bytes) > 0 {
		return newError(requestThrottled, "the client has exceeded its %s", rate)
	}
	return nil
}
