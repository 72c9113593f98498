package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
	"go.uber.org/zap"
	"golang.org/x/net/http/httpproxy"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/connector"
	"github.com/felixlog/felix/schemas/importer"
)

const (
	schemaInterval = 30 * time.Second
	// importTimeout limits one copy of a registry, which takes a request for each version.
	importTimeout = 10 * time.Minute
	// maxSchemaConflicts limits trackerStatus.SchemaConflicts.
	maxSchemaConflicts = 100
)

// newSourceRegistry returns a client for the registry of m's source, and a function that closes its connections.
func newSourceRegistry(
	dialer network.Dialer, clock *pace.Clock, m *metadata.Mirror,
) (_ *sr.Client, closeIdle func(), _ error) {
	u, err := url.Parse(m.Registry.URL)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" ||
		strings.ContainsAny(m.Registry.URL, "@?#") {
		// The text is omitted, because it may contain a secret.
		return nil, nil, errors.New("the schema registry's URL must be http(s)://HOST:PORT, without a user or password")
	}
	conf, err := connector.HTTPSConfig(m.Source)
	if err != nil {
		return nil, nil, err
	}
	dial := func(ctx context.Context, protocol, addr string) (net.Conn, error) {
		conn, err := clock.Dial(ctx, dialer, protocol, addr, requestTimeout)
		if err != nil {
			return nil, err
		}
		return &writeFirstConn{Conn: clock.Watch(conn), written: make(chan struct{})}, nil
	}
	proxy := func(r *http.Request) (*url.URL, error) { return httpproxy.FromEnvironment().ProxyFunc()(r.URL) }
	transport := &http.Transport{
		DialContext: dial, Proxy: proxy, TLSClientConfig: conf, TLSHandshakeTimeout: connectTimeout,
	}
	opts := []sr.ClientOpt{sr.URLs(m.Registry.URL), sr.UserAgent("felix-mirror"), sr.HTTPClient(&http.Client{
		Transport: pace.Transport{Next: limitedTransport{transport}, Clock: clock, Timeout: requestTimeout},
		// A redirect could pass the credential to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	})}
	if m.Registry.User+m.Registry.Password != "" {
		opts = append(opts, sr.BasicAuth(m.Registry.User, m.Registry.Password))
	}
	c, err := sr.NewClient(opts...)
	return c, transport.CloseIdleConnections, err
}

// writeFirstConn delays reading until the first write. Package net/http logs any bytes that arrive before its request,
// such as the greeting of a server with another protocol.
type writeFirstConn struct {
	net.Conn
	once    sync.Once
	written chan struct{}
}

func (c *writeFirstConn) allowReads() { c.once.Do(func() { close(c.written) }) }

func (c *writeFirstConn) Read(b []byte) (int, error) {
	<-c.written
	return c.Conn.Read(b)
}

func (c *writeFirstConn) Write(b []byte) (int, error) {
	c.allowReads()
	return c.Conn.Write(b)
}

func (c *writeFirstConn) Close() error {
	defer c.allowReads()
	return c.Conn.Close()
}

// limitedTransport limits the size of each response.
type limitedTransport struct{ http.RoundTripper }

func (t limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(req)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxControlBytes)
	}
	return resp, err
}

// handlerTransport passes requests to a handler in this process.
type handlerTransport struct{ http.Handler }

func (t handlerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	w := &responseBuffer{header: http.Header{}, status: http.StatusOK}
	t.ServeHTTP(w, req)
	return &http.Response{StatusCode: w.status, Header: w.header, Body: io.NopCloser(&w.Buffer), Request: req}, nil
}

type responseBuffer struct {
	bytes.Buffer
	header http.Header
	status int
}

func (w *responseBuffer) Header() http.Header    { return w.header }
func (w *responseBuffer) WriteHeader(status int) { w.status = status }

func (o *Options) localRegistry(m *metadata.Mirror) (*sr.Client, error) {
	return sr.NewClient(sr.URLs("http://local"), sr.HTTPClient(&http.Client{Transport: handlerTransport{o.Registry(m)}}))
}

// checkRegistry tests the address and the credential of m's registry, if it has one.
func (s *Service) checkRegistry(ctx context.Context, clock *pace.Clock, m *metadata.Mirror) error {
	if m.Registry.URL == "" {
		return nil
	}
	source, closeIdle, err := newSourceRegistry(s.dialer, clock, m)
	if err != nil {
		return err
	}
	defer closeIdle()
	if _, err := source.Subjects(ctx); err != nil {
		return fmt.Errorf("cannot read the schema registry: check its URL, user and password: %s",
			summarize(importer.Describe(err)))
	}
	return nil
}

// summarize shortens a text that may quote a subject or a registry's error message.
func summarize(text string) string {
	return fmt.Sprintf("%.500s", strings.Join(strings.Fields(strings.ToValidUTF8(text, "")), " "))
}

// runSchemas makes the tenant's registry follow the source's until the last topic has stopped.
func (t *tracker) runSchemas(ctx context.Context, m *metadata.Mirror, control *client) {
	var copied time.Time
	for ; m.Cutover.Importing && ctx.Err() == nil; _ = await.Sleep(ctx, time.Second) {
		readOnly := slices.ContainsFunc(m.TopicsIn(t.opts.Controller.Image()), (*metadata.Topic).ReadOnly)
		switch {
		case m.Registry.URL == "" || m.Cutover.Stops > 0 && !readOnly:
			t.schemasMu.Lock()
			err := t.opts.endImportMode(ctx, m, len(t.current().SchemaConflicts) > 0)
			t.schemasMu.Unlock()
			if err == nil {
				err = t.opts.propose(ctx, metadata.EndSchemaImport{Name: m.Name, Observed: m.Cutover})
			}
			if err == nil {
				t.setSchemaConflicts(nil) // the registry no longer follows the source
			}
			t.setSchemasProblem(ctx, err)
		case !m.Paused && !m.Cutover.FailedOver && time.Since(copied) >= schemaInterval:
			_ = t.copySchemas(ctx, m, control.confirmCluster) // the status has the error
			copied = time.Now()
		}
	}
}

// copySchemas copies the schemas that the tenant's registry lacks, and leaves it in IMPORT mode. A new local schema
// could otherwise take the ID of the source's next one. It returns an error only if the copy fails as a whole. The
// problems of single subjects are in trackerStatus.SchemaConflicts.
func (t *tracker) copySchemas(
	ctx context.Context, m *metadata.Mirror, confirmCluster func(context.Context) error,
) (err error) {
	t.schemasMu.Lock()
	defer t.schemasMu.Unlock()
	defer func() { t.setSchemasProblem(ctx, err) }()
	// A registry does not name its cluster. If another cluster has taken the source's addresses, following its registry
	// would delete versions here, and give its schemas the IDs that copied records use. That cluster may also reject the
	// mirror's credentials, so only a response with the source's ID is enough. The second check covers a replacement
	// while the registry was being read.
	confirmSource := func() error { return confirmCluster(ctx) }
	if err := confirmSource(); err != nil {
		return err
	}
	clock := new(pace.Clock)
	source, closeIdle, err := newSourceRegistry(t.dialer, clock, m)
	if err != nil {
		return err
	}
	defer closeIdle()
	target, err := t.opts.localRegistry(m)
	if err != nil {
		return err
	}
	limited, cancel := clock.WithTimeout(ctx, importTimeout)
	defer cancel()
	run := importer.Import{
		Source: source, Target: target, Progress: func(string) {}, Partial: true, Follow: true, ConfirmSource: confirmSource,
	}
	if err := run.Run(limited); err != nil {
		return errors.New(summarize(importer.Describe(err)))
	}
	if run.Imported > 0 {
		t.logger.Info("copied schemas", zap.Int("versions", run.Imported), zap.Strings("warnings", run.Warnings))
	}
	t.update(func(s *trackerStatus) { s.Schemas = run.Versions })
	t.setSchemaConflicts(run.Problems())
	return nil
}

func (t *tracker) setSchemaConflicts(problems []string) {
	var conflicts []string
	known := t.current().SchemaConflicts
	for _, problem := range problems[:min(len(problems), maxSchemaConflicts)] {
		conflict := summarize(problem)
		if !slices.Contains(known, conflict) {
			t.logger.Warn("cannot copy a schema subject; will retry", zap.String("problem", conflict))
		}
		conflicts = append(conflicts, conflict)
	}
	t.update(func(s *trackerStatus) { s.SchemaConflicts = conflicts })
}

func (t *tracker) setSchemasProblem(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	var problem string
	if err != nil {
		if problem = err.Error(); problem != t.current().SchemasProblem {
			t.logger.Warn("cannot copy the schemas; will retry", zap.Error(err))
		}
	}
	t.update(func(s *trackerStatus) { s.SchemasProblem = problem })
}

// EndImportMode lets clients register schemas again after m has been deleted.
func (s *Service) EndImportMode(ctx context.Context, m *metadata.Mirror) error {
	// An import that is still running could enter the mode again.
	for s.runningMirrors()[m.Name] != nil && s.opts.Controller.Image().Mirror(m.Name) == nil {
		if err := await.Sleep(ctx, superviseInterval); err != nil {
			return err
		}
	}
	return s.opts.endImportMode(ctx, m, false)
}

// endImportMode makes the registry writable. incomplete means that some of the source's subjects were not copied.
func (o *Options) endImportMode(ctx context.Context, m *metadata.Mirror, incomplete bool) error {
	for other := range o.Controller.Image().Mirrors() {
		if other.Name != m.Name && other.Tenant == m.Tenant && other.Cutover.Importing && other.Registry.URL != "" &&
			slices.ContainsFunc(other.TopicsIn(o.Controller.Image()), (*metadata.Topic).ReadOnly) {
			return nil // that mirror still needs the mode
		}
	}
	target, err := o.localRegistry(m)
	if err != nil {
		return err
	}
	mode, _, err := importer.Mode.Get(ctx, target, "")
	if err != nil || mode != importer.ModeImport {
		return err
	}
	// Copied records may refer to schemas that were not copied. With those IDs, new schemas would decode them wrongly.
	failedOver := func(t *metadata.Topic) bool { return t.Mirror.FailedOver && !t.Mirror.SourceDeleted }
	if incomplete || slices.ContainsFunc(m.TopicsIn(o.Controller.Image()), failedOver) {
		if err := importer.SkipIDs(ctx, target); err != nil {
			return err
		}
	}
	return importer.Mode.Set(ctx, target, "", importer.ModeReadWrite)
}
