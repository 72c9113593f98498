package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/stall"
)

// AdminConfig configures an Admin. URLs and Token are required.
type AdminConfig struct {
	// URLs lists base URLs of the REST API, such as "https://felix-1:8443". They are tried in turn.
	URLs []string
	// Tenant is the tenant of the token. Default: "default".
	Tenant string
	// Token provides tokens for the audience "felix-controlplane". A node in development mode writes one to
	// <data-dir>/dev/api-token.
	Token TokenSource
	// CAFile is a PEM file with the CAs that verify the API. Default: the system roots.
	CAFile string
	// HTTPClient, if set, sends the requests, and CAFile is ignored.
	HTTPClient *http.Client
}

// Admin manages topics and caches through the REST API (docs/reference/control-api.md). It is safe for concurrent use,
// and keeps no connection open.
//
// Errors are those of a Client. A change that may have reached a server is never sent again: its error matches
// ErrOutcomeUnknown.
type Admin struct {
	cfg       AdminConfig
	preferred atomic.Int64 // index of the URL that last responded
}

const (
	// adminTimeout limits the request to one URL. It exceeds the time that a server waits for a change to commit.
	adminTimeout          = 15 * time.Second
	maxAdminResponseBytes = 4 << 20
)

// NewAdmin returns an Admin. It does not contact a server.
func NewAdmin(cfg AdminConfig) (_ *Admin, err error) {
	if len(cfg.URLs) == 0 || cfg.Token == nil {
		return nil, errors.New("felix: AdminConfig requires URLs and Token")
	}
	cfg.Tenant, cfg.URLs = cmp.Or(cfg.Tenant, "default"), slices.Clone(cfg.URLs)
	if cfg.HTTPClient == nil {
		if cfg.HTTPClient, err = newHTTPClient(cfg.CAFile); err != nil {
			return nil, err
		}
	}
	return &Admin{cfg: cfg}, nil
}

// TopicOptions describes a new topic. Zero fields take the server's defaults, which also apply to Kafka clients.
type TopicOptions struct {
	Partitions int
	Replicas   int
	// Configs sets Kafka topic configs, such as "retention.ms" and "cleanup.policy". An in-memory topic has none.
	Configs map[string]string
	// Consistency is "Leader" or "Quorum". Default: Quorum with three or more replicas, and otherwise Leader.
	Consistency string
	// Routing maps keys to partitions: "murmur2" (the default, as in Kafka), "modulo" or "jump_hash". The last two fix
	// the number of partitions, and put a record in the same partition as a Commit with that key.
	Routing string
	// InMemory keeps only recent records, in one copy, for native clients. Such a topic has no offsets.
	InMemory bool
}

// TopicInfo describes a topic.
type TopicInfo struct {
	Name                 string
	Partitions, Replicas int
	// Consistency is "Leader" or "Quorum".
	Consistency string
	InMemory    bool
	// Routing is as in TopicOptions.
	Routing string
	// Configs holds the effective value of every topic config, and Overrides those that are set on the topic. Both are
	// nil for an in-memory stream, or if the caller may not manage the topic.
	Configs, Overrides map[string]string
}

// CacheOptions describes a new cache. Zero fields take the server's defaults.
type CacheOptions struct {
	Shards   int
	Replicas int
	// InMemory keeps one copy in memory only, which evicts entries when it is full.
	InMemory bool
	// Consistency is as in TopicOptions.
	Consistency string
	// Routing is "hash_tag" (the default), with which keys that have the same {tag} share a shard, or "modulo".
	Routing     string
	DisplayName string
}

// CacheInfo describes a cache.
type CacheInfo struct {
	Name             string
	Shards, Replicas int
	// Consistency is "Leader" or "Quorum".
	Consistency string
	InMemory    bool
	// Routing is "hash_tag" if keys with the same {tag} share a shard, and otherwise "modulo".
	Routing     string
	DisplayName string
}

// apiResource is a stream or cache in a request or response of the REST API.
type apiResource struct {
	Namespace   string            `json:"namespace,omitempty"`
	Stream      string            `json:"stream,omitempty"`
	Cache       string            `json:"cache,omitempty"`
	Shards      int               `json:"shards,omitempty"`
	Replicas    int               `json:"replication_factor,omitempty"`
	Consistency string            `json:"consistency,omitempty"`
	Routing     string            `json:"routing,omitempty"`
	Partitioner string            `json:"partitioner,omitempty"`
	DisplayName string            `json:"display_name,omitempty"`
	Durable     *bool             `json:"durable,omitempty"`
	Configs     map[string]string `json:"configs,omitempty"`
}

func (r *apiResource) inMemory() bool { return r.Durable != nil && !*r.Durable }

func (r *apiResource) topicInfo() TopicInfo {
	return TopicInfo{
		Name: ids.StreamName(r.Namespace, r.Stream), Partitions: r.Shards, Replicas: r.Replicas,
		Consistency: r.Consistency, InMemory: r.inMemory(), Routing: r.Partitioner,
	}
}

func (r *apiResource) cacheInfo(name string) CacheInfo {
	return CacheInfo{
		Name: name, Shards: r.Shards, Replicas: r.Replicas, Consistency: r.Consistency, InMemory: r.inMemory(),
		Routing: cmp.Or(r.Routing, "modulo"), DisplayName: r.DisplayName,
	}
}

// CreateTopic creates a topic, and its namespace if necessary. It requires stream.manage on the topic. A new namespace
// for an in-memory topic also requires ns.manage.
//
// Errors include ErrExists, ErrForbidden, and ErrInvalidRequest for an invalid name, count or config.
func (a *Admin) CreateTopic(ctx context.Context, name string, o TopicOptions) error {
	namespace, stream := ids.ParseStreamName(name)
	o.Routing, o.Consistency = apiRouting(o.Routing), apiConsistency(o.Consistency)
	in := &apiResource{Stream: stream, Shards: o.Partitions, Replicas: o.Replicas, Routing: o.Routing}
	if o.InMemory {
		if len(o.Configs) > 0 {
			return &Error{Code: CodeInvalidRequest, Class: ClassFatal, Message: "an in-memory topic has no configs"}
		}
		in.Consistency, in.Routing = o.Consistency, cmp.Or(o.Routing, "murmur2")
		return a.createInMemoryTopic(ctx, namespace, in)
	}
	in.Configs = map[string]string{}
	maps.Copy(in.Configs, o.Configs)
	if o.Consistency != "" {
		in.Configs["felix.consistency"] = strings.ToLower(o.Consistency)
	}
	return a.do(ctx, apiCall{method: http.MethodPost, path: inNamespace(namespace, "topics"), in: in})
}

// apiRouting and apiConsistency also accept the spellings of felixctl.
func apiRouting(name string) string { return strings.ReplaceAll(name, "-", "_") }

func apiConsistency(level string) string {
	if known, ok := map[string]string{"auto": "", "leader": "Leader", "quorum": "Quorum"}[strings.ToLower(level)]; ok {
		return known
	}
	return level
}

func (a *Admin) createInMemoryTopic(ctx context.Context, namespace string, in *apiResource) error {
	create := apiCall{method: http.MethodPost, path: inNamespace(namespace, "streams"), in: in}
	err := a.do(ctx, create)
	if !errors.Is(err, ErrNotFound) {
		return err
	}
	err = a.do(ctx, apiCall{method: http.MethodPost, path: []string{"namespaces"}, in: &apiResource{Namespace: namespace}})
	if err != nil && !errors.Is(err, ErrExists) {
		return err
	}
	return a.do(ctx, create)
}

// ListTopics returns the topics that the caller may read, write or manage, in the order of their names and without
// their configs.
func (a *Admin) ListTopics(ctx context.Context) (topics []TopicInfo, err error) {
	items, err := a.list(ctx, []string{"streams"}, url.Values{})
	for i := range items {
		topics = append(topics, items[i].topicInfo())
	}
	return topics, err
}

// ListCaches returns the caches of a namespace that the caller may read, write or manage, in the order of their names.
// The empty namespace is the default one. Errors include ErrNotFound for an unknown namespace.
func (a *Admin) ListCaches(ctx context.Context, namespace string) (caches []CacheInfo, err error) {
	namespace = cmp.Or(namespace, ids.DefaultNamespace)
	items, err := a.list(ctx, inNamespace(namespace, "caches"), url.Values{"visible": {"true"}})
	for i := range items {
		name := strings.TrimPrefix(namespace+"/", ids.DefaultNamespace+"/") + items[i].Cache
		caches = append(caches, items[i].cacheInfo(name))
	}
	return caches, err
}

// list returns the items of all pages, or none after an error.
func (a *Admin) list(ctx context.Context, path []string, query url.Values) (items []apiResource, err error) {
	query.Set("limit", "500") // keeps a page below maxAdminResponseBytes
	for {
		var page struct {
			Items      []apiResource `json:"items"`
			NextCursor string        `json:"next_cursor"`
		}
		call := apiCall{method: http.MethodGet, path: path, query: "?" + query.Encode(), out: &page}
		if err := a.do(ctx, call); err != nil {
			return nil, err
		}
		items = append(items, page.Items...)
		if page.NextCursor == "" {
			return items, nil
		}
		query.Set("cursor", page.NextCursor)
	}
}

// AlterTopicConfigs sets some Kafka configs of a topic, and returns those in reset to their defaults, atomically. The
// others stay. A lower retention deletes records without further notice, including unfinished jobs. It requires
// stream.manage on the topic.
//
// Errors include ErrNotFound, ErrForbidden, and ErrInvalidRequest for an unknown name or an invalid value.
func (a *Admin) AlterTopicConfigs(ctx context.Context, name string, set map[string]string, reset ...string) error {
	namespace, stream := ids.ParseStreamName(name)
	in := struct {
		Set   map[string]string `json:"set,omitempty"`
		Reset []string          `json:"reset,omitempty"`
	}{set, reset}
	return a.do(ctx, apiCall{method: http.MethodPatch, path: inNamespace(namespace, "streams", stream, "configs"), in: in})
}

// AddPartitions raises the number of a topic's partitions to total, which changes the partition of some keys. It
// requires stream.manage on the topic.
//
// Errors include ErrNotFound, ErrForbidden, and ErrInvalidRequest if total is no increase or the topic's routing fixes
// its partitions.
func (a *Admin) AddPartitions(ctx context.Context, name string, total int) error {
	namespace, stream := ids.ParseStreamName(name)
	return a.do(ctx, apiCall{
		method: http.MethodPost, path: inNamespace(namespace, "streams", stream, "partitions"),
		in: map[string]int{"count": total},
	})
}

// DescribeTopic describes a topic that the caller may read, write or manage. Errors include ErrNotFound and
// ErrForbidden.
func (a *Admin) DescribeTopic(ctx context.Context, name string) (TopicInfo, error) {
	namespace, stream := ids.ParseStreamName(name)
	path := inNamespace(namespace, "streams", stream)
	var r apiResource
	if err := a.do(ctx, apiCall{method: http.MethodGet, path: path, query: visibleQuery, out: &r}); err != nil {
		return TopicInfo{}, err
	}
	var configs struct {
		Effective map[string]string `json:"effective"`
		Overrides map[string]string `json:"overrides"`
	}
	if !r.inMemory() {
		err := a.do(ctx, apiCall{method: http.MethodGet, path: append(path, "configs"), out: &configs})
		if err != nil && !errors.Is(err, ErrForbidden) {
			return TopicInfo{}, err
		}
	}
	info := r.topicInfo()
	info.Configs, info.Overrides = configs.Effective, configs.Overrides
	return info, nil
}

// DeleteTopic deletes a topic with its records and queues. It requires stream.manage on the topic. Errors include
// ErrNotFound and ErrForbidden.
func (a *Admin) DeleteTopic(ctx context.Context, name string) error {
	namespace, stream := ids.ParseStreamName(name)
	return a.do(ctx, apiCall{method: http.MethodDelete, path: inNamespace(namespace, "streams", stream)})
}

// CreateCache creates a cache. It requires cache.manage on the cache. Here and in the other methods, a cache outside
// the default namespace is named "namespace/name".
//
// Errors include ErrExists, ErrForbidden, ErrInvalidRequest, and ErrNotFound for an unknown namespace.
func (a *Admin) CreateCache(ctx context.Context, name string, o CacheOptions) error {
	namespace, cache := parseCacheName(name)
	o.Routing, o.Consistency = apiRouting(o.Routing), apiConsistency(o.Consistency)
	return a.do(ctx, apiCall{
		method: http.MethodPost, path: inNamespace(namespace, "caches"),
		in: &apiResource{
			Cache: cache, Shards: o.Shards, Replicas: o.Replicas, Consistency: cmp.Or(o.Consistency, "Auto"),
			Durable: new(!o.InMemory), Routing: cmp.Or(o.Routing, "hash_tag"), DisplayName: o.DisplayName,
		},
	})
}

// DescribeCache describes a cache that the caller may read, write or manage. Errors include ErrNotFound and
// ErrForbidden.
func (a *Admin) DescribeCache(ctx context.Context, name string) (CacheInfo, error) {
	namespace, cache := parseCacheName(name)
	var r apiResource
	err := a.do(ctx, apiCall{
		method: http.MethodGet, path: inNamespace(namespace, "caches", cache), query: visibleQuery, out: &r,
	})
	if err != nil {
		return CacheInfo{}, err
	}
	return r.cacheInfo(name), nil
}

// DeleteCache deletes a cache and its entries. It requires cache.manage on the cache. Errors include ErrNotFound and
// ErrForbidden.
func (a *Admin) DeleteCache(ctx context.Context, name string) error {
	namespace, cache := parseCacheName(name)
	return a.do(ctx, apiCall{method: http.MethodDelete, path: inNamespace(namespace, "caches", cache)})
}

// visibleQuery lets a caller describe a resource that it may use but not manage.
const visibleQuery = "?visible=true"

type apiCall struct {
	method string
	path   []string // below the tenant
	query  string
	in     any
	out    any
}

func inNamespace(namespace string, path ...string) []string {
	return append([]string{"namespaces", namespace}, path...)
}

// do validates a call, and sends it with a token.
func (a *Admin) do(ctx context.Context, call apiCall) (err error) {
	for _, name := range call.path {
		// A proxy would resolve ".." in the path, and the request would then delete the namespace.
		if name == "" || name == "." || name == ".." || !ids.ValidNameChars(name) {
			return &Error{Code: CodeInvalidRequest, Class: ClassFatal, Message: fmt.Sprintf(
				"invalid name %q: use letters, digits, '.', '_' and '-'", name,
			)}
		}
	}
	token, err := a.cfg.Token.Token(ctx)
	if err != nil {
		return err
	}
	err = a.tryURLs(ctx, token, call)
	if source, ok := a.cfg.Token.(interface{ Invalidate(token string) }); ok && errors.Is(err, ErrUnauthenticated) {
		source.Invalidate(token)
	}
	return err
}

// tryURLs tries each URL, starting with the one that last responded.
func (a *Admin) tryURLs(ctx context.Context, token string, call apiCall) (err error) {
	first := int(a.preferred.Load())
	for n := range a.cfg.URLs {
		i := (first + n) % len(a.cfg.URLs)
		err = a.send(ctx, a.cfg.URLs[i], token, call)
		if rejection, ok := errors.AsType[*Error](err); err == nil || ok && rejection.Class == ClassFatal {
			break
		}
		a.preferred.Store(int64(i + 1))
		if errors.Is(err, ErrOutcomeUnknown) || ctx.Err() != nil {
			break
		}
	}
	return err
}

func (a *Admin) send(ctx context.Context, base, token string, call apiCall) error {
	ctx, cancel := stall.WithTimeout(ctx, adminTimeout, context.DeadlineExceeded)
	defer cancel()
	var body bytes.Buffer
	if call.in != nil {
		if err := json.NewEncoder(&body).Encode(call.in); err != nil {
			return err
		}
	}
	// A transport that does not trace leaves this false, so that its failures have an unknown outcome.
	var connecting atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { connecting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connecting.Store(false) },
	})
	target := strings.TrimRight(base, "/") + "/v1/tenants/" + url.PathEscape(a.cfg.Tenant) + "/" +
		strings.Join(call.path, "/") + call.query
	req, err := http.NewRequestWithContext(ctx, call.method, target, &body)
	if err != nil {
		return fmt.Errorf("felix: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := a.cfg.HTTPClient.Do(req)
	if err != nil {
		harmless := call.method == http.MethodGet || connecting.Load()
		return markOutcomeUnknown(ctx, &ConnectionError{Addr: base, Err: err}, harmless)
	}
	defer func() { _ = resp.Body.Close() }()
	return call.decode(ctx, resp)
}

func (call apiCall) decode(ctx context.Context, resp *http.Response) error {
	body := json.NewDecoder(io.LimitReader(stall.WatchReader(ctx, resp.Body), maxAdminResponseBytes))
	created, creates := call.in.(*apiResource)
	switch {
	case creates && resp.StatusCode == http.StatusOK: // it exists with the same settings
		name := cmp.Or(created.Cache, created.Stream, created.Namespace)
		return &Error{Code: CodeExists, Class: ClassFatal, Message: name + " already exists"}
	case resp.StatusCode/100 == 2 && call.out == nil:
		return nil
	case resp.StatusCode/100 == 2:
		return body.Decode(call.out)
	}
	var problem struct {
		Code    Code   `json:"code"`
		Message string `json:"message"`
	}
	_ = body.Decode(&problem) // a proxy's response may have another format
	e := &Error{Code: problem.Code, Class: ClassFatal, Message: cmp.Or(problem.Message, resp.Status)}
	switch {
	case resp.StatusCode < http.StatusInternalServerError:
	case call.method == http.MethodGet || e.Code == CodeDraining:
		e.Class = ClassRetry
	default:
		e.Class = ClassOutcomeUnknown
	}
	return e
}
