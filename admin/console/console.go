package console

import (
	"context"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/httphost"
	"github.com/felixlog/felix/internal/logsample"
)

// Root is the path below which the console is served.
const Root = "/console"

// KafkaSeed is the address that Options.DialKafka resolves to any broker.
const KafkaSeed = "console.invalid:1"

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

//go:embed static templates
var assets embed.FS

// Options configures a Console.
type Options struct {
	// API serves REST requests in process.
	API http.Handler
	// Schemas serves the requests of the schema registry in process.
	Schemas http.Handler
	// Verify verifies a token for the REST API.
	Verify func(ctx context.Context, tenant, token string) (*auth.Identity, error)
	// DialKafka connects to KafkaSeed or a broker's advertised address. The connection must require OAUTHBEARER,
	// and the broker must treat browser as the client's address.
	DialKafka func(ctx context.Context, addr string, browser netip.Addr) (net.Conn, error)
	// HasKafka reports whether any broker has a Kafka listener.
	HasKafka func() bool
	// NodeName returns the ID of the node with a Kafka broker ID, or "".
	NodeName func(broker int32) string
	// NativeConfig returns the addresses and trusted certificates of the native listeners.
	NativeConfig func(ctx context.Context) (client.Config, error)
	// Activity returns the traffic counters of the nodes that respond, by node ID.
	Activity func(ctx context.Context) map[string]Activity
	// LagHistory returns what the brokers have recorded. It does not authorize.
	LagHistory func(ctx context.Context, q LagQuery) LagHistory

	// URL is the origin at which browsers reach the console through a proxy or a DNS name. It is optional.
	URL string
	// OIDC enables sign-in through an identity provider if its Issuer is set.
	OIDC OIDCOptions
	// Developer enables sign-in by a single-use link. It is nil outside development mode.
	Developer *Developer

	Node, Version   string
	DefaultTenant   string
	MaxDecodedBytes int // the largest decompressed size of a stored batch; values below 64 MiB have no effect

	Logger     *zap.Logger
	Registerer prometheus.Registerer
	Now        func() time.Time
}

// Console is an http.Handler. It is safe for concurrent use.
type Console struct {
	opts     Options
	url      *url.URL // Options.URL; empty if that is not set
	metrics  *metrics
	sessions *sessionStore
	links    linkIssuer
	handler  func() http.Handler // built on first use
	rates    rateTracker
	history  rateHistory
	drains   drainTotals

	reads, transfers *budget.Pool   // slots for reading records, and for downloads and large forms
	largeBatch       chan struct{}  // semaphore for decompressing a large batch; it requires a slot of reads
	streams          *budget.Budget // counts event streams
	schemaLoads      *budget.Pool   // slots for loading a schema into a cache
	schemaPages      *budget.Pool   // slots for sending a page with a large schema
	encodings        *budget.Pool   // slots for encoding a value with a schema
	parsers          *budget.Pool   // slots for parsing a schema; see acquireParser
	schemaMemory     *budget.Budget // counts the estimated memory of cached schemas
	rejections       *zap.Logger
}

// New returns a Console. In development mode it also issues the first sign-in link.
func New(opts Options) (*Console, error) {
	external, err := url.Parse(opts.URL)
	if err != nil {
		return nil, err
	}
	c := &Console{opts: opts, url: external, metrics: newMetrics(opts.Registerer)}
	c.reads, c.transfers = newSlots(maxReads), newSlots(maxTransfers)
	c.largeBatch, c.streams = make(chan struct{}, 1), budget.New(maxEventStreams)
	c.schemaLoads, c.parsers = newSlots(maxSchemaLoads), newSlots(maxParsers)
	c.schemaPages, c.encodings = newSlots(maxSchemaPages), newSlots(maxEncodings)
	c.schemaMemory = budget.New(maxCachedSchemaBytes)
	c.rejections = logsample.New(opts.Logger, 1, budget.RejectionWindow)
	c.sessions = newSessionStore(c.metrics)
	c.handler = sync.OnceValue(c.routes)
	if opts.Developer != nil {
		c.links.publish = opts.Developer.PublishLink
		err = c.links.renewLocked()
	}
	return c, err
}

// Close ends all sessions, which cancels their requests and closes their connections.
func (c *Console) Close() { c.sessions.close() }

func (c *Console) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", http.RedirectHandler(Root+"/", http.StatusFound))
	mux.HandleFunc("GET "+Root+"/static/", serveAsset)
	c.addSignInRoutes(mux)
	for _, s := range allScreens() {
		mux.Handle("GET "+Root+s.path, c.signedIn(&s))
		if s.actions != nil {
			mux.Handle("POST "+Root+s.path, c.signedIn(&s))
		}
	}
	mux.Handle("GET "+Root+"/", c.signedIn(&screen{
		path: "unknown", serve: func(*request) error { return notFound("This page does not exist.") },
	}))
	return mux
}

// ServeHTTP implements http.Handler.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	switch {
	case !c.allowsHost(r):
		c.metrics.rejected.WithLabelValues(rejectHost).Inc()
		http.Error(w, "The console is not served under this host name. Use the node's IP address, or set console.url.",
			http.StatusMisdirectedRequest)
	case isCrossSite(r):
		c.metrics.rejected.WithLabelValues(rejectCrossSite).Inc()
		http.Error(w, "The console rejects requests from other sites.", http.StatusForbidden)
	default:
		c.handler().ServeHTTP(w, r)
	}
}

// allowsHost prevents DNS rebinding.
func (c *Console) allowsHost(r *http.Request) bool {
	return httphost.Allowlist{Names: []string{c.url.Hostname()}}.Allows(r)
}

// isCrossSite reports whether another origin caused r, unless the user followed a link.
func isCrossSite(r *http.Request) bool {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return new(http.CrossOriginProtection).Check(r) != nil
	}
	site := r.Header.Get("Sec-Fetch-Site")
	return (site == "cross-site" || site == "same-site") && r.Header.Get("Sec-Fetch-Dest") != "document"
}

// origin returns the scheme and host that the browser uses.
func (c *Console) origin(r *http.Request) string {
	switch {
	case c.url.Host != "" && strings.EqualFold(r.Host, c.url.Host):
		return c.url.Scheme + "://" + r.Host
	case r.TLS != nil:
		return "https://" + r.Host
	default:
		return "http://" + r.Host
	}
}

func serveAsset(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, Root+"/")
	if info, err := fs.Stat(assets, name); err != nil || info.IsDir() {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	http.ServeFileFS(w, r, assets, name)
}

// assetVersion is a hash of the static files. Their URLs include it, so that browsers can cache them indefinitely.
var assetVersion = sync.OnceValue(func() string {
	hash := sha256.New()
	_ = fs.WalkDir(assets, "static", func(name string, _ fs.DirEntry, _ error) error {
		content, _ := assets.ReadFile(name) // fails only for a directory
		hash.Write(content)
		return nil
	})
	return fmt.Sprintf("%.6x", hash.Sum(nil))
})
