package schemas

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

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
	// checkTimeout limits a lookup, and separately the wait for the tenant's earlier ones.
	checkTimeout = 2 * time.Second
	// outagePause is how long a tenant's writes do not wait again after a lookup has timed out. Otherwise a request for
	// many partitions would block its connection for checkTimeout each.
	outagePause = time.Second
	// recheckInterval is the time between two checks of all accepted IDs.
	recheckInterval = 30 * time.Second
	maxAccepted     = 100_000
)

var (
	checkMethod = rpc.NewMethod[checkRequest, []bool]("Schemas.Check", rpc.Control)

	errCheckUnavailable = errcode.New(errcode.Overloaded, "the schema registry is unavailable, so a new schema ID "+
		"cannot be validated: try again, and see felixctl cluster status")
	errTooManyLookups = errcode.New(errcode.Overloaded, "the tenant's producers send too many unknown schema IDs, so a "+
		"new one cannot be validated: try again, and see felix_topic_schema_rejections_total")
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
	opts     ValidatorOptions
	logger   *zap.Logger // sampled
	calls    *prometheus.CounterVec
	capacity int // of accepted

	lookupsMu sync.Mutex         // a leaf lock
	lookups   map[string]*lookup // the latest of each tenant

	mu       sync.RWMutex
	accepted map[topicSchema]struct{}
}

// lookup is one call to the registry, which all writes of a tenant share that arrive before it starts. A tenant's
// lookups run one at a time, so that its invalid IDs cannot overload the registry.
type lookup struct {
	// Validator.lookupsMu guards these until started is set. After that they do not change.
	schemas map[topicSchema]struct{}
	started bool

	done chan struct{}
	// These are valid once done is closed.
	registered  map[topicSchema]bool // lacks the schemas that could not be checked
	err         error                // for those schemas
	pausedUntil time.Time            // see outagePause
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
		accepted: map[topicSchema]struct{}{}, lookups: map[string]*lookup{},
		calls: promauto.With(opts.Registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "felix_schema_id_lookups_total",
			Help: "Lookups of schema IDs in the registry for topics that validate them, by outcome: responded or unavailable.",
		}, []string{"outcome"}),
	}
	v.calls.WithLabelValues("responded")
	v.calls.WithLabelValues("unavailable")
	return v
}

// FindUnregistered implements broker.SchemaRegistry.
func (v *Validator) FindUnregistered(t *metadata.Topic, uses []schemaid.Use) (_ []schemaid.Use, err error) {
	unknown := v.uncached(t, uses)
	if len(unknown) == 0 {
		return nil, nil
	}
	l, previous, isNew := v.join(t, unknown)
	if isNew {
		v.run(t.Tenant, l, previous)
	}
	<-l.done
	unknown = slices.DeleteFunc(unknown, func(use schemaid.Use) bool {
		registered, checked := l.registered[topicSchemaOf(t, &use)]
		if !checked {
			err = l.err
		}
		return registered
	})
	return unknown, err
}

// join adds uses to the tenant's next lookup. If that is new, the caller must run it. previous may be nil.
func (v *Validator) join(t *metadata.Topic, uses []schemaid.Use) (l, previous *lookup, isNew bool) {
	v.lookupsMu.Lock()
	defer v.lookupsMu.Unlock()
	l = v.lookups[t.Tenant]
	// A lookup that has started could miss a schema that the producer has registered since.
	if isNew = l == nil || l.started || !l.fits(t, uses); isNew {
		previous, l = l, &lookup{schemas: map[topicSchema]struct{}{}, done: make(chan struct{})}
		v.lookups[t.Tenant] = l
	}
	for i := range uses {
		l.schemas[topicSchemaOf(t, &uses[i])] = struct{}{}
	}
	return l, previous, isNew
}

func (l *lookup) fits(t *metadata.Topic, uses []schemaid.Use) bool {
	n := len(l.schemas)
	for i := range uses {
		if _, ok := l.schemas[topicSchemaOf(t, &uses[i])]; !ok {
			n++
		}
	}
	return n <= schemaid.MaxUses
}

// run completes l after previous.
func (v *Validator) run(tenant string, l, previous *lookup) {
	defer close(l.done)
	arrived := time.Now()
	if previous != nil {
		<-previous.done
		l.pausedUntil = previous.pausedUntil
	}
	v.lookupsMu.Lock()
	l.started = true
	v.lookupsMu.Unlock()

	l.registered, l.err = map[topicSchema]bool{}, errCheckUnavailable
	var unknown []topicSchema
	v.mu.RLock()
	for s := range l.schemas {
		if _, ok := v.accepted[s]; ok { // an earlier lookup was for the same ID
			l.registered[s] = true
		} else {
			unknown = append(unknown, s)
		}
	}
	v.mu.RUnlock()
	switch {
	case time.Now().Before(l.pausedUntil):
	case time.Since(arrived) > checkTimeout:
		// Several full lookups were ahead. That says nothing about the registry, so it starts no pause.
		l.err = errTooManyLookups
	default:
		results, err := v.lookUp(context.Background(), tenant, unknown)
		if err != nil {
			l.pausedUntil = time.Now().Add(outagePause)
		}
		maps.Copy(l.registered, results)
	}
}

func (v *Validator) uncached(t *metadata.Topic, uses []schemaid.Use) (unknown []schemaid.Use) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for i := range uses {
		if _, ok := v.accepted[topicSchemaOf(t, &uses[i])]; !ok {
			unknown = append(unknown, uses[i])
		}
	}
	return unknown
}

// lookUp reports which schemas of a tenant's topics are registered, and updates the cache. It omits those of deleted
// topics. It tries for checkTimeout.
func (v *Validator) lookUp(ctx context.Context, tenant string, schemas []topicSchema) (map[topicSchema]bool, error) {
	req, schemas := newCheckRequest(v.opts.Image(), tenant, schemas)
	results := map[topicSchema]bool{}
	if len(schemas) == 0 {
		return results, nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	for {
		registered, err := v.call(ctx, req)
		if err == nil {
			v.calls.WithLabelValues("responded").Inc()
			v.update(schemas, registered)
			for i, s := range schemas {
				results[s] = registered[i]
			}
			return results, nil
		}
		if await.Sleep(ctx, retryPause) != nil {
			v.calls.WithLabelValues("unavailable").Inc()
			v.logger.Warn("the schema registry is unavailable, so topics that validate schemas accept only the IDs that "+
				"this node has seen; see felixctl cluster status", zap.Error(err))
			return nil, err
		}
	}
}

// newCheckRequest also returns the schema of each query.
func newCheckRequest(image *metadata.Image, tenant string, schemas []topicSchema) (checkRequest, []topicSchema) {
	req := checkRequest{Tenant: tenant}
	var queried []topicSchema
	for _, s := range schemas {
		// The image that names the incarnation must have the topic, or the registry could be a later tenant's.
		t := image.TopicByID(s.topic)
		if t == nil {
			continue
		}
		subjects := s.strategy.Subjects(t.FullName(), s.part)
		q := checkQuery{Subject: subjects.Name, IsPrefix: subjects.IsPrefix, ID: s.id.Number}
		if s.id.IsGUID() {
			q.GUID = s.id.String()
		}
		req.Queries, queried = append(req.Queries, q), append(queried, s)
	}
	if t := image.Tenant(tenant); t != nil {
		req.Incarnation = t.Incarnation
	}
	return req, queried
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
		v.pruneLookups()
		v.recheck(ctx)
	}
}

// pruneLookups removes the tenants that have neither a lookup in flight nor a pause.
func (v *Validator) pruneLookups() {
	v.lookupsMu.Lock()
	defer v.lookupsMu.Unlock()
	maps.DeleteFunc(v.lookups, func(_ string, l *lookup) bool {
		select {
		case <-l.done:
			return time.Now().After(l.pausedUntil)
		default:
			return false
		}
	})
}

// recheck looks up every cached ID again. Those for which the registry does not respond stay accepted.
func (v *Validator) recheck(ctx context.Context) {
	for tenant, schemas := range v.prune() {
		for chunk := range slices.Chunk(schemas, schemaid.MaxUses) {
			_, _ = v.lookUp(ctx, tenant, chunk) // it logs an outage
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
