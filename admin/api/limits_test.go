package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// serveWithForcedClose is like serve, but aborts in-flight requests when the test ends.
func (r *fixture) serveWithForcedClose() string {
	r.t.Helper()
	ln, err := new(net.ListenConfig).Listen(r.t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		r.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- r.s.Serve(ln) }()
	r.t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = r.s.Close(ctx)
		if err := <-ended; !errors.Is(err, ErrServerClosed) {
			r.t.Errorf("serve: %v", err)
		}
	})
	return ln.Addr().String()
}

func TestStalledBodiesDoNotBlockOtherAccounts(t *testing.T) {
	r := newFixture(t)
	addr := r.serveWithForcedClose()
	stalls := r.token(acme, "stream.manage:stream:acme/ns/*")
	for range maxWorkers + maxReadsPerAccount {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		if _, err := fmt.Fprintf(conn, "POST %s/streams HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{", nsPath, stalls); err != nil {
			t.Fatal(err)
		}
	}
	testutil.Eventually(t, "the account's read slots fill up", func() bool {
		return len(r.s.readSlots) >= maxReadsPerAccount
	})
	if n := len(r.s.workerSlots); n != 0 {
		t.Errorf("%d stalled requests hold worker slots", n)
	}
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/other/namespaces/ns/streams",
		r.adminToken(other), `{"stream":"s"}`)
}

// blockedWriter is an http.ResponseWriter that simulates a client that does not read its response.
type blockedWriter struct {
	header http.Header
	began  chan<- struct{}
	read   <-chan struct{}
}

func (u *blockedWriter) Header() http.Header { return u.header }
func (u *blockedWriter) WriteHeader(int)     {}

func (u *blockedWriter) Write(b []byte) (int, error) {
	u.began <- struct{}{}
	<-u.read
	return len(b), nil
}

func TestUnreadResponsesHoldNoSlots(t *testing.T) {
	r := newFixture(t)
	admin, began, read := r.adminToken(acme), make(chan struct{}, 2*maxWorkers), make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(read)
	for i := range maxWorkers + 1 {
		wg.Go(func() {
			r.s.httpAPI.Handler.ServeHTTP(&blockedWriter{http.Header{}, began, read},
				newRequest(http.MethodPost, nsPath+"/streams", admin, fmt.Sprintf(`{"stream":"s%d"}`, i)))
		})
	}
	for i := range maxWorkers + 1 {
		select {
		case <-began:
		case <-time.After(time.Minute):
			t.Fatalf("only %d responses started; %d worker slots in use", i, len(r.s.workerSlots))
		}
	}
	if n, shares := len(r.s.workerSlots), len(r.s.accountSlots.entries); n != 0 || shares != 0 {
		t.Errorf("finished handlers hold %d worker slots and the slots of %d accounts", n, shares)
	}
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/other/namespaces/ns/streams",
		r.adminToken(other), `{"stream":"s"}`)
}

// tenantBlockingController blocks one tenant's CreateNamespace commands until proceed is closed.
type tenantBlockingController struct {
	Controller
	tenant  string
	waiting atomic.Int32
	proceed chan struct{}
}

func (s *tenantBlockingController) Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
	inner := cmd
	if g, ok := cmd.(metadata.Guarded); ok {
		inner = g.Command
	}
	if c, ok := inner.(metadata.CreateNamespace); ok && c.Tenant == s.tenant {
		s.waiting.Add(1)
		<-s.proceed
	}
	return s.Controller.Propose(ctx, cmd)
}

func TestOneAccountCannotUseAllWorkers(t *testing.T) {
	slow := &tenantBlockingController{tenant: acme, proceed: make(chan struct{})}
	r := newFixture(t, func(o *Options) {
		slow.Controller, o.Controller = o.Controller, slow
		o.WriteTimeout = 10 * time.Minute
	})
	admin := r.adminToken(acme)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(slow.proceed)
	for i := range maxWorkers {
		wg.Go(func() {
			r.s.httpAPI.Handler.ServeHTTP(httptest.NewRecorder(),
				newRequest(http.MethodPost, "/v1/tenants/acme/namespaces",
					admin, fmt.Sprintf(`{"namespace":"n%d"}`, i)))
		})
	}
	users := func() int {
		r.s.accountSlots.mu.Lock()
		defer r.s.accountSlots.mu.Unlock()
		if h := r.s.accountSlots.entries[acme+"/p:test"]; h != nil {
			return h.refs
		}
		return 0
	}
	testutil.Eventually(t, "all requests hold or await an account slot", func() bool {
		return users() >= maxWorkers && slow.waiting.Load() >= maxReadsPerAccount
	})
	if n := len(r.s.workerSlots); n != maxReadsPerAccount {
		t.Errorf("one account holds %d worker slots, want %d", n, maxReadsPerAccount)
	}
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/other/namespaces",
		r.adminToken(other), `{"namespace":"n"}`)
}

func TestKeyedSemaphore(t *testing.T) {
	s := newKeyedSemaphore(2)
	var held []func()
	for _, name := range []string{"a", "a", "b"} {
		release, err := s.acquire(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, release)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.acquire(ended, "a"); err == nil {
		t.Error("acquired more slots than the per-key limit")
	}
	got := make(chan func(), 1)
	go func() {
		release, err := s.acquire(context.WithoutCancel(t.Context()), "a")
		if err != nil {
			t.Error(err)
		}
		got <- release
	}()
	held[0]()
	(<-got)()
	held[1]()
	held[2]()
	if len(s.entries) != 0 {
		t.Errorf("%d idle keys were not removed", len(s.entries))
	}
}

// fakeListener is a net.Listener that accepts connections from a channel.
type fakeListener struct {
	net.Listener
	conns chan net.Conn
}

func (l fakeListener) Accept() (net.Conn, error) {
	conn, ok := <-l.conns
	if !ok {
		return nil, net.ErrClosed
	}
	return conn, nil
}

type fakeConn struct {
	net.Conn
	from   string
	closed chan struct{}
}

func (c fakeConn) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.ParseIP(c.from), Port: 1}
}

func (c fakeConn) Close() error {
	close(c.closed)
	return nil
}

// An IPv4-mapped address counts as its IPv4 address, and loopback is exempt.
func TestPerIPConnectionLimit(t *testing.T) {
	in := fakeListener{conns: make(chan net.Conn, 16)}
	ln := connlimit.Listen(in, connlimit.Options{Max: 7, MaxPerIP: 2, ExemptLoopback: true})
	var made []fakeConn
	for _, from := range []string{
		"192.0.2.1", "::ffff:192.0.2.1", "192.0.2.1", "192.0.2.2", "127.0.0.1", "127.0.0.1", "::1", "::1",
	} {
		c := fakeConn{from: from, closed: make(chan struct{})}
		made = append(made, c)
		in.conns <- c
	}
	var open []net.Conn
	for range 7 {
		conn, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, conn)
	}
	select {
	case <-made[2].closed:
	default:
		t.Error("third connection from one address was accepted")
	}
	if err := open[0].Close(); err != nil {
		t.Error(err)
	}
	again := fakeConn{from: "192.0.2.1", closed: make(chan struct{})}
	in.conns <- again
	if conn, err := ln.Accept(); err != nil || conn.RemoteAddr().String() != "192.0.2.1:1" {
		t.Errorf("connection was not accepted after a slot was released: %v", err)
	}
	close(in.conns)
	for _, conn := range open[1:] {
		_ = conn.Close()
	}
}

func TestOnlyUnauthenticatedConnectionsAreEvicted(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.MaxConnections = 2 })
	addr := r.serve()
	get := func(c *http.Client, path, token string) bool {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+path, nil)
		req.Header.Set("Authorization", "Bearer "+token)
		res, err := c.Do(req)
		if err == nil {
			_, _ = io.Copy(io.Discard, res.Body)
			_ = res.Body.Close()
		}
		return err == nil
	}
	var dials atomic.Int32
	counting := &http.Client{Transport: &http.Transport{DialContext: func(_ context.Context, n, a string) (net.Conn, error) {
		dials.Add(1)
		return net.Dial(n, a)
	}}}
	defer counting.CloseIdleConnections()
	anonymous, late := &http.Client{Transport: &http.Transport{}}, &http.Client{Transport: &http.Transport{}}
	defer late.CloseIdleConnections()
	get(counting, nsPath, r.adminToken(acme))
	get(anonymous, "/v1/system/live", "")
	testutil.Eventually(t, "a third client connects", func() bool { return get(late, nsPath, r.adminToken(acme)) })
	if !get(counting, nsPath, r.adminToken(acme)) || dials.Load() != 1 {
		t.Error("the authenticated connection was closed")
	}
}

func TestConnectionLimit(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.MaxConnections = 2 })
	addr := r.serve()
	dial := func(tenant string) (net.Conn, string) {
		probe := "GET /v1/tenants/" + tenant + "/namespaces HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " +
			r.adminToken(tenant) + "\r\n\r\n"
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, _ = conn.Write([]byte(probe))
		line, _ := bufio.NewReader(conn).ReadString('\n')
		return conn, strings.TrimSpace(line)
	}
	one, first := dial(other)
	two, second := dial(acme)
	three, third := dial(acme)
	if first != "HTTP/1.1 200 OK" || second != first || third != "" {
		t.Errorf("got %q, %q, %q, want the third closed", first, second, third)
	}
	_ = three.Close()
	_ = one.Close()
	// Retry until the server notices that the first connection has closed.
	for {
		conn, line := dial(acme)
		_ = conn.Close()
		if line != "" {
			break
		}
		if t.Context().Err() != nil {
			t.Fatal("slot was not released after a connection closed")
		}
	}
	_ = two.Close()
}

func TestUnreadListingsDelayOnlyTheirOwnAccount(t *testing.T) {
	r := newFixture(t)
	admin, began, read := r.adminToken(acme), make(chan struct{}, maxGetsPerAccount), make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(read)
	for range maxGetsPerAccount {
		wg.Go(func() {
			r.s.ServeHTTP(&blockedWriter{http.Header{}, began, read},
				newRequest(http.MethodGet, nsPath+"/streams", admin, ""))
		})
		<-began
	}
	r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/other/namespaces/ns/streams", r.adminToken(other), "")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	w := httptest.NewRecorder()
	r.s.ServeHTTP(w, newRequest(http.MethodGet, nsPath+"/streams", admin, "").WithContext(ctx))
	if w.Code != http.StatusServiceUnavailable {
		t.Errorf("one request too many: got status %d", w.Code)
	}
}
