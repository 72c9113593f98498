package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/ids"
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

// Admin creates, describes and deletes topics and caches through the REST API (docs/reference/control-api.md). It is
// safe for concurrent use, and keeps no connection open.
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
	// Configs sets Kafka topic configs, such as "retention.ms" and "cleanup.policy".
	Configs map[string]string
}

// TopicInfo describes a topic.
type TopicInfo struct {
	Name                 string
	Partitions, Replicas int
	// Consistency is "Leader" or "Quorum".
	Consistency string
	InMemory    bool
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
}

// CacheInfo describes a cache.
type CacheInfo struct {
	Name             string
	Shards, Replicas int
	// Consistency is "Leader" or "Quorum".
	Consistency string
	InMemory    bool
	// Routing is "hash_tag" if keys with the same {tag} share a shard, as after CreateCache, and otherwise "modulo".
	Routing string
}

// apiResource is a stream or cache in a request or response of the REST API.
type apiResource struct {
	Stream      string            `json:"stream,omitempty"`
	Cache       string            `json:"cache,omitempty"`
	Shards      int               `json:"shards,omitempty"`
	Replicas    int               `json:"replication_factor,omitempty"`
	Consistency string            `json:"consistency,omitempty"`
	Routing     string            `json:"routing,omitempty"`
	Durable     *bool             `json:"durable,omitempty"`
	Configs     map[string]string `json:"configs,omitempty"`
}

func (r *apiResource) inMemory() bool { return r.Durable != nil && !*r.Durable }

// CreateTopic creates a durable topic. It requires stream.manage on the topic.
//
// Errors include ErrExists, ErrForbidden, and ErrInvalidRequest for an invalid name, count or config.
func (a *Admin) CreateTopic(ctx context.Context, name string, o TopicOptions) error {
	namespace, stream := ids.ParseStreamName(name)
	return a.do(ctx, apiCall{
		method: http.MethodPost, path: []string{namespace, "topics"},
		in: &apiResource{Stream: stream, Shards: o.Partitions, Replicas: o.Replicas, Configs: o.Configs},
	})
}

// DescribeTopic describes a topic that the caller may read, write or manage. Errors include ErrNotFound and
// ErrForbidden.
func (a *Admin) DescribeTopic(ctx context.Context, name string) (TopicInfo, error) {
	namespace, stream := ids.ParseStreamName(name)
	path := []string{namespace, "streams", stream}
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
	return TopicInfo{
		Name: ids.StreamName(namespace, stream), Partitions: r.Shards, Replicas: r.Replicas, Consistency: r.Consistency,
		InMemory: r.inMemory(), Configs: configs.Effective, Overrides: configs.Overrides,
	}, nil
}

// DeleteTopic deletes a topic with its records and queues. It requires stream.manage on the topic. Errors include
// ErrNotFound and ErrForbidden.
func (a *Admin) DeleteTopic(ctx context.Context, name string) error {
	namespace, stream := ids.ParseStreamName(name)
	return a.do(ctx, apiCall{method: http.MethodDelete, path: []string{namespace, "streams", stream}})
}

// CreateCache creates a cache. It requires cache.manage on the cache. Here and in the other methods, a cache outside
// the default namespace is named "namespace/name".
//
// Errors include ErrExists, ErrForbidden, ErrInvalidRequest, and ErrNotFound for an unknown namespace.
func (a *Admin) CreateCache(ctx context.Context, name string, o CacheOptions) error {
	namespace, cache := parseCacheName(name)
	return a.do(ctx, apiCall{
		method: http.MethodPost, path: []string{namespace, "caches"},
		in: &apiResource{
			Cache: cache, Shards: o.Shards, Replicas: o.Replicas, Consistency: "Auto", Durable: new(!o.InMemory),
			Routing: "hash_tag",
		},
	})
}

// DescribeCache describes a cache that the caller may read, write or manage. Errors include ErrNotFound and
// ErrForbidden.
func (a *Admin) DescribeCache(ctx context.Context, name string) (CacheInfo, error) {
	namespace, cache := parseCacheName(name)
	var r apiResource
	err := a.do(ctx, apiCall{
		method: http.MethodGet, path: []string{namespace, "caches", cache}, query: visibleQuery, out: &r,
	})
	if err != nil {
		return CacheInfo{}, err
	}
	return CacheInfo{
		Name: name, Shards: r.Shards, Replicas: r.Replicas, Consistency: r.Consistency, InMemory: r.inMemory(),
		Routing: cmp.Or(r.Routing, "modulo"),
	}, nil
}

// DeleteCache deletes a cache and its entries. It requires cache.manage on the cache. Errors include ErrNotFound and
// ErrForbidden.
func (a *Admin) DeleteCache(ctx context.Context, name string) error {
	namespace, cache := parseCacheName(name)
	return a.do(ctx, apiCall{method: http.MethodDelete, path: []string{namespace, "caches", cache}})
}

// visibleQuery lets a caller describe a resource that it may use but not manage.
const visibleQuery = "?visible=true"

type apiCall struct {
	method string
	path   []string // below the tenant's namespaces
	query  string
	in     *apiResource
	out    any
}

// do tries each URL, starting with the one that last responded.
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
	if source, ok := a.cfg.Token.(interface{ Invalidate(token string) }); ok && errors.Is(err, ErrUnauthenticated) {
		source.Invalidate(token)
	}
	return err
}

func (a *Admin) send(ctx context.Context, base, token string, call apiCall) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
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
	target := strings.TrimRight(base, "/") + "/v1/tenants/" + url.PathEscape(a.cfg.Tenant) + "/namespaces/" +
		strings.Join(call.path, "/") + call.query
	req, err := http.NewRequestWithContext(ctx, call.method, target, &body)
	if err != nil {
		return fmt.Errorf("felix: %w", err)
	}
	req.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	resp, err := a.cfg.HTTPClient.Do(req)
	if err != nil {
		return markOutcomeUnknown(&ConnectionError{Addr: base, Err: err}, call.method == http.MethodGet || connecting.Load())
	}
	defer func() { _ = resp.Body.Close() }()
	return call.decode(resp)
}

func (call apiCall) decode(resp *http.Response) error {
	body := json.NewDecoder(io.LimitReader(resp.Body, maxAdminResponseBytes))
	switch {
	case call.method == http.MethodPost && resp.StatusCode == http.StatusOK: // it exists with the same settings
		return &Error{Code: CodeExists, Class: ClassFatal, Message: call.in.Cache + " already exists"}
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
