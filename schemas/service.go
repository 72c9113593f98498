package schemas

import (
	"context"
	"errors"
	"hash/crc32"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

const (
	// requestTimeout outlasts a failover, and is shorter than the timeouts of common clients.
	requestTimeout = 9 * time.Second
	retryPause     = 20 * time.Millisecond
	// maxWorkers limits the requests that parse or list schemas at the same time.
	maxWorkers = 2
)

// Options configures a Service. Only Host and Registerer are optional.
type Options struct {
	// Host is nil on a node without shards, which only relays requests.
	Host  *projection.Host
	RPC   *rpc.Endpoint
	Image func() *metadata.Image
	// Sync waits until Image includes all completed metadata changes.
	Sync func(context.Context) error
	// EnsureTopic creates metadata.SchemasTopic unless it exists.
	EnsureTopic func(context.Context) error
	// Alone reports whether the node is cut off from its cluster. It may be nil.
	Alone func() bool
	// Identify checks a credential that the Authenticator of any node has returned.
	Identify func(ctx context.Context, tenant string, c metadata.ClientCredential) (*auth.Identity, error)

	Memory        *budget.Budget // for stored schemas
	RequestMemory *budget.Budget // for large requests and responses
	Audit         *audit.Log
	Logger        *zap.Logger
	Registerer    prometheus.Registerer
}

// Service is a node's part of the registry. It is safe for concurrent use.
type Service struct {
	opts    Options
	store   store
	workers *semaphore.Weighted
	// workerTurns limits a tenant to one of the workers.
	workerTurns tenantSlots
	// writers makes the changes of a tenant take turns, so that none is repeated without end.
	writers  tenantSlots
	bodies   *budget.Pool
	requests *prometheus.CounterVec
	peerLog  *zap.Logger // sampled, for messages that clients can trigger
	ready    atomic.Bool

	passedChecks checkCache
	pausedChecks atomic.Int32 // see maxPausedChecks
}

// New returns a Service. Call it before the host starts. It starts no goroutines.
func New(opts Options) *Service {
	s := &Service{
		opts: opts, workers: semaphore.NewWeighted(maxWorkers), peerLog: logsample.New(opts.Logger, 5, time.Second),
		bodies: budget.NewPool(opts.RequestMemory, budget.PoolOptions{TenantPercent: 50, Stall: httpserver.StallPolicy}),
		requests: promauto.With(opts.Registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "felix_schema_requests_total", Help: "Schema registry requests that this node received, by HTTP status.",
		}, []string{"status"}),
	}
	s.requests.WithLabelValues("200")
	for i := range s.writers {
		s.writers[i], s.workerTurns[i] = semaphore.NewWeighted(1), semaphore.NewWeighted(1)
	}
	if opts.Host != nil {
		s.store = newStore(&s.opts)
	}
	return s
}

var executeMethod = rpc.NewMethod[request, response]("Schemas.Execute", rpc.Schemas)

// request is an authenticated HTTP request.
type request struct {
	Tenant       string
	Credential   metadata.ClientCredential // from a node with a broker-only certificate
	Verified     *verifiedClient           // from any other node
	ImageVersion uint64                    // of the sender
	Method, URI  string
	Body         []byte

	// local is never encoded, so only the handler of a local call sees it.
	local *auth.Identity `rpc:"-"`
}

type response struct {
	Status int
	Body   []byte
}

// ServeRelayed executes the requests of all nodes while this one leads the shard, until stop is called. It requires
// Options.Host.
func (s *Service) ServeRelayed() (stop func()) {
	execute := func(ctx context.Context, _ ids.NodeID, req request) (response, error) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if s.opts.Image().Version() < req.ImageVersion {
			// The client may use a credential or a rule that was just created through the sender.
			brief, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_ = s.opts.Sync(brief) // the registry must work without the controllers
		}
		resp, err := s.execute(ctx, &req)
		if e, ok := errors.AsType[*apiError](err); ok {
			return e.response(), nil
		}
		return resp, err
	}
	stopChecks, stopRequests := checkMethod.Handle(s.opts.RPC, s.serveCheck), executeMethod.Handle(s.opts.RPC, execute)
	return func() {
		stopChecks()
		stopRequests()
	}
}

// relay executes req on the shard's leader, and waits for one if necessary.
func (s *Service) relay(ctx context.Context, client *auth.Identity, req *request) (response, error) {
	missing := func() bool { return s.opts.Image().TopicByID(shardID.Topic) == nil }
	if missing() {
		// Another node may just have created the topic, so only current metadata proves that the registry is empty.
		if err := s.opts.Sync(ctx); err != nil {
			return response{}, err
		}
	}
	if missing() {
		if resp, changes, err := s.run(ctx, client, req, newRegistry()); len(changes) == 0 {
			return resp, err
		}
		if err := s.opts.EnsureTopic(ctx); err != nil {
			return response{}, err
		}
	}
	req.ImageVersion = s.opts.Image().Version()
	for {
		resp, err := leader.Call(ctx, leader.Client{RPC: s.opts.RPC, Image: s.opts.Image}, executeMethod, shardID, *req)
		// A repeated delete could remove another version, or report that the first attempt found nothing.
		unsafe := req.Method == http.MethodDelete && mayHaveApplied(err)
		if err == nil || unsafe || await.Sleep(ctx, retryPause) != nil {
			return resp, err
		}
	}
}

func mayHaveApplied(err error) bool {
	return errors.Is(err, rpc.ErrNoResponse) || route.Unconfirmed(err) || errcode.Of(err) == errcode.StorageFailed
}

// execute runs a request on the leader.
func (s *Service) execute(ctx context.Context, req *request) (response, error) {
	client, err := s.identify(ctx, req)
	if errcode.Of(err) == errcode.Overloaded {
		return response{}, newError(codeBusy, "%s", errcode.ClientMessage(err))
	} else if err != nil {
		s.opts.Audit.AuthenticationFailed(actorOf(&auth.Identity{Tenant: req.Tenant}), auth.DetailOf(err))
		return response{}, newError(codeUnauthenticated, "the registry's leader rejected the credential: "+
			"check that all nodes have the same Kafka authentication settings")
	}
	tenant := tenantID{client.Tenant, client.Incarnation}
	turn := s.writers.slot(tenant.name)
	defer turn.release()
	for {
		base, err := s.store.read(ctx, tenant)
		if err != nil {
			return response{}, err
		}
		resp, changes, err := s.run(ctx, client, req, base)
		if len(changes) == 0 {
			return resp, err
		}
		if err := turn.acquire(ctx); err != nil {
			return response{}, err
		}
		err = s.store.commit(ctx, tenant, client.Owner().User, base, changes)
		if err == nil || mayHaveApplied(err) {
			s.opts.Audit.Changed(actorOf(client), req.Method, req.URI, auditDetail(changes[0]), zap.Error(err))
		}
		if !errors.Is(err, errConflict) {
			return resp, err
		}
	}
}

func actorOf(id *auth.Identity) audit.Actor {
	return audit.Actor{Protocol: "schemas", Address: id.Address, Tenant: id.Tenant, Principal: id.Principal}
}

func auditDetail(c change) zap.Field {
	switch {
	case c.value == nil:
		return zap.Skip()
	case c.value.Setting != "":
		return zap.String("value", c.value.Setting)
	default:
		return zap.Int32("id", c.value.ID)
	}
}

// slot is a request's place in a semaphore, which it acquires at most once.
type slot struct {
	of   *semaphore.Weighted
	held bool
}

var errBusy = newError(codeBusy, "the registry is busy: try again later")

func (s *slot) acquire(ctx context.Context) error {
	if !s.held && s.of.Acquire(ctx, 1) != nil {
		return errBusy
	}
	s.held = true
	return nil
}

func (s *slot) release() {
	if s.held {
		s.of.Release(1)
	}
}

// tenantSlots is a striped lock: tenants with the same hash share a semaphore.
type tenantSlots [64]*semaphore.Weighted

func (t *tenantSlots) slot(tenant string) slot {
	return slot{of: t[crc32.ChecksumIEEE([]byte(tenant))%uint32(len(t))]}
}

// workerSlot is a request's claim on a worker. The tenant's other requests wait for their turn without holding one.
type workerSlot struct{ turn, worker slot }

func (s *Service) workerFor(tenant string) workerSlot {
	return workerSlot{s.workerTurns.slot(tenant), slot{of: s.workers}}
}

func (w *workerSlot) acquire(ctx context.Context) error {
	if err := w.turn.acquire(ctx); err != nil {
		return err
	}
	return w.worker.acquire(ctx)
}

func (w *workerSlot) release() {
	w.worker.release()
	w.turn.release()
}
