package schemas

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/metadata"
)

const (
	// checkTimeout is how long a write waits for the registry.
	checkTimeout = 2 * time.Second
	// outagePause is how long writes do not wait again after that. Otherwise a request for many partitions would block
	// its connection for checkTimeout each.
	outagePause = time.Second
	// recheckInterval is the time between two checks of all accepted IDs.
	recheckInterval = 30 * time.Second
	maxAccepted     = 100_000
)

var (
	checkMethod = rpc.NewMethod[checkRequest, []bool]("Schemas.Check", rpc.Control)

	errCheckUnavailable = errcode.New(errcode.Overloaded, "the schema registry is unavailable, so a new schema ID "+
		"cannot be validated: try again, and see felixctl cluster status")
	errMalformedCheck = errcode.New(errcode.InvalidRequest, "malformed check of schema IDs")
)

// checkRequest asks, for each of up to schemaid.MaxUses queries, whether one of the subjects has the schema.
type checkRequest struct {
	Tenant      string
	Incarnation uint64
	Queries     []checkQuery
}

type checkQuery struct {
	Subject  string
	IsPrefix bool
	ID       int32
	GUID     string // used if ID is 0
}

// serveCheck runs on the leader. It parses no schema and needs no worker, so slow registrations do not delay it.
func (s *Service) serveCheck(ctx context.Context, _ ids.NodeID, req checkRequest) ([]bool, error) {
	if len(req.Queries) > schemaid.MaxUses {
		return nil, errMalformedCheck
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	r, err := s.store.read(ctx, tenantID{req.Tenant, req.Incarnation})
	if err != nil {
		return nil, err
	}
	return mapped(req.Queries, r.matches), nil
}

// matches includes soft-deleted and archived versions, because consumers can still decode their records.
func (r *registry) matches(q checkQuery) bool {
	versions := subjectKey(q.Subject)
	if q.IsPrefix {
		versions = key(kindVersion) + key(q.Subject)
	}
	if q.ID != 0 {
		return r.has(byID(q.ID) + versions)
	}
	for k := range r.search(byGUID(q.GUID)) {
		if r.has(byID(k.number()) + versions) {
			return true
		}
	}
	return false
}

// ValidatorOptions configures a Validator. Only Registerer is optional.
type ValidatorOptions struct {
	RPC   *rpc.Endpoint
	Image func() *metadata.Image
	// Sync waits until Image includes all completed metadata changes.
	Sync       func(context.Context) error
	Logger     *zap.Logger
	Registerer prometheus.Registerer
}

// Validator tells a broker whether schema IDs belong to the subjects of a topic. It caches the IDs that do, so that
// their producers do not depend on the registry. It never caches a rejection, because the producer may be about to
// register that schema. It is safe for concurrent use.
type Validator struct {
	opts   ValidatorOptions
	logger *zap.Logger // sampled
	calls  *prometheus.CounterVec
	// turns limits each tenant to one call at a time, so that its invalid IDs cannot overload the registry.
	turns       tenantSlots
	pausedUntil atomic.Pointer[time.Time] // see outagePause
	capacity    int                       // of accepted

	mu       sync.RWMutex
	accepted map[topicSchema]struct{}
}

// topicSchema is an ID in the records of a topic. The topic's ID determines its name and the tenant's incarnation.
type topicSchema struct {
	topic    ids.TopicID
	id       schemaid.ID
	part     schemaid.Part
	strategy schemaid.Strategy
}

func topicSchemaOf(t *metadata.Topic, use *schemaid.Use) topicSchema {
	return topicSchema{t.ID, use.ID, use.Part, t.Config.Schemas[use.Part].Strategy}
}

// NewValidator returns a Validator. The caller must also call Run.
func NewValidator(opts ValidatorOptions) *Validator {
	v := &Validator{
		opts: opts, logger: logsample.New(opts.Logger, 1, time.Minute), capacity: maxAccepted,
		accepted: map[topicSchema]struct{}{},
		calls: promauto.With(opts.Registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "felix_schema_id_lookups_total",
			Help: "Lookups of schema IDs in the registry for topics that validate them, by outcome: responded or unavailable.",
		}, []string{"outcome"}),
	}
	v.calls.WithLabelValues("responded")
	v.calls.WithLabelValues("unavailable")
	v.pausedUntil.Store(new(time.Time))
	for i := range v.turns {
		v.turns[i] = semaphore.NewWeighted(1)
	}
	return v
}

// FindUnregistered implements broker.SchemaRegistry.
func (v *Validator) FindUnregistered(t *metadata.Topic, uses []schemaid.Use) (*schemaid.Use, error) {
	if len(v.uncached(t, uses)) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
	defer cancel()
	turn := v.turns.slot(t.Tenant)
	if v.isPaused() || turn.acquire(ctx) != nil {
		return nil, errCheckUnavailable
	}
	defer turn.release()
	// The previous turn may have been for the same IDs.
	unknown := v.uncached(t, uses)
	schemas := mapped(unknown, func(use *schemaid.Use) topicSchema { return topicSchemaOf(t, use) })
	registered, err := v.lookUp(ctx, t.Tenant, schemas)
	if err != nil {
		if ctx.Err() != nil {
			v.pausedUntil.Store(new(time.Now().Add(outagePause)))
		}
		return nil, errCheckUnavailable
	}
	if i := slices.Index(registered, false); i >= 0 {
		return unknown[i], nil
	}
	return nil, nil
}

func (v *Validator) isPaused() bool { return time.Now().Before(*v.pausedUntil.Load()) }

func (v *Validator) uncached(t *metadata.Topic, uses []schemaid.Use) (unknown []*schemaid.Use) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for i := range uses {
		if _, ok := v.accepted[topicSchemaOf(t, &uses[i])]; !ok {
			unknown = append(unknown, &uses[i])
		}
	}
	return unknown
}

// lookUp reports which schemas of a tenant's topics are registered, and updates the cache. It tries until ctx is done.
func (v *Validator) lookUp(ctx context.Context, tenant string, schemas []topicSchema) ([]bool, error) {
	if len(schemas) == 0 {
		return nil, nil
	}
	req, err := newCheckRequest(v.opts.Image(), tenant, schemas)
	if err != nil {
		return nil, err
	}
	for {
		registered, err := v.call(ctx, req)
		if err == nil {
			v.calls.WithLabelValues("responded").Inc()
			v.update(schemas, registered)
			return registered, nil
		}
		if await.Sleep(ctx, retryPause) != nil {
			v.calls.WithLabelValues("unavailable").Inc()
			v.logger.Warn("the schema registry is unavailable, so topics that validate schemas accept only the IDs that "+
				"this node has seen; see felixctl cluster status", zap.Error(err))
			return nil, err
		}
	}
}

var errTopicDeleted = errors.New("schemas: the topic has been deleted")

func newCheckRequest(image *metadata.Image, tenant string, schemas []topicSchema) (checkRequest, error) {
	req := checkRequest{Tenant: tenant, Queries: make([]checkQuery, len(schemas))}
	for i, s := range schemas {
		// The image that names the incarnation must have the topic, or the registry could be a later tenant's.
		t := image.TopicByID(s.topic)
		if t == nil {
			return req, errTopicDeleted
		}
		subjects := s.strategy.Subjects(t.FullName(), s.part)
		req.Queries[i] = checkQuery{Subject: subjects.Name, IsPrefix: subjects.IsPrefix, ID: s.id.Number}
		if s.id.IsGUID() {
			req.Queries[i].GUID = s.id.String()
		}
	}
	if t := image.Tenant(tenant); t != nil {
		req.Incarnation = t.Incarnation
	}
	return req, nil
}

// call makes one attempt.
func (v *Validator) call(ctx context.Context, req checkRequest) ([]bool, error) {
	missing := func() bool { return v.opts.Image().TopicByID(shardID.Topic) == nil }
	if missing() {
		// Another node may just have created the topic, so only current metadata proves that the registry is empty.
		if err := v.opts.Sync(ctx); err != nil {
			return nil, err
		}
	}
	if missing() {
		return make([]bool, len(req.Queries)), nil
	}
	registered, err := leader.Call(ctx, leader.Client{RPC: v.opts.RPC, Image: v.opts.Image}, checkMethod, shardID, req)
	if err != nil {
		return nil, err
	}
	if len(registered) != len(req.Queries) {
		return nil, errMalformedCheck
	}
	return registered, nil
}

func (v *Validator) update(schemas []topicSchema, registered []bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for i, s := range schemas {
		delete(v.accepted, s)
		if !registered[i] {
			continue
		}
		for random := range v.accepted {
			if len(v.accepted) < v.capacity {
				break
			}
			delete(v.accepted, random)
		}
		v.accepted[s] = struct{}{}
	}
}

// Run removes permanently deleted schemas from the cache, until ctx is done.
func (v *Validator) Run(ctx context.Context) {
	for await.Sleep(ctx, recheckInterval) == nil {
		v.recheck(ctx)
	}
}

// recheck looks up every cached ID again. Those for which the registry does not respond stay accepted.
func (v *Validator) recheck(ctx context.Context) {
	for tenant, schemas := range v.prune() {
		for chunk := range slices.Chunk(schemas, schemaid.MaxUses) {
			attempt, cancel := context.WithTimeout(ctx, checkTimeout)
			_, _ = v.lookUp(attempt, tenant, chunk) // it logs an outage
			cancel()
			if ctx.Err() != nil {
				return
			}
		}
	}
}

// prune removes the IDs that no topic validates any more, and returns the others by tenant.
func (v *Validator) prune() map[string][]topicSchema {
	v.mu.Lock()
	defer v.mu.Unlock()
	image, byTenant := v.opts.Image(), map[string][]topicSchema{}
	for s := range v.accepted {
		if t := image.TopicByID(s.topic); t != nil && t.Config.Schemas[s.part].Enabled {
			byTenant[t.Tenant] = append(byTenant[t.Tenant], s)
		} else {
			delete(v.accepted, s)
		}
	}
	return byTenant
}
