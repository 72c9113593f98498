package api

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/metadata"
)

// serve serves the API on a loopback port until the test ends, and returns the address.
func (r *fixture) serve() (addr string) {
	r.t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		r.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- r.s.Serve(ln) }()
	r.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := r.s.Close(ctx); err != nil {
			r.t.Errorf("close: %v", err)
		}
		if err := <-ended; !errors.Is(err, ErrServerClosed) {
			r.t.Errorf("serve: %v", err)
		}
	})
	return ln.Addr().String()
}

// sendRaw writes text to a new connection and returns the response's status line.
func sendRaw(t *testing.T, addr, text string) string {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	_, _ = conn.Write([]byte(text)) // the server may respond and close before reading everything
	line, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil && line == "" {
		return err.Error()
	}
	return strings.TrimSpace(line)
}

func TestRawHTTPRequests(t *testing.T) {
	r := newFixture(t)
	addr := r.serve()
	token := r.operatorToken()
	for _, c := range []struct{ name, text, want string }{
		{"probe", "GET /v1/system/live HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/1.1 200 OK"},
		{"head", "HEAD /v1/system/live HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/1.1 200 OK"},
		{
			"nodes", "GET /v1/nodes HTTP/1.1\r\nHost: x\r\nAuthorization: bearer " + token + "\r\n\r\n",
			"HTTP/1.1 200 OK",
		},
		{
			"long_header", "GET /v1/nodes HTTP/1.1\r\nHost: x\r\nX: " + strings.Repeat("y", 40<<10) + "\r\n\r\n",
			"HTTP/1.1 431 Request Header Fields Too Large",
		},
		{"dots", "GET /v1/../v1/nodes HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/1.1 400 Bad Request"},
		{"encoded_slash", "GET /v1%2Fnodes HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/1.1 400 Bad Request"},
		{"star", "OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/1.1 404 Not Found"},
		{"absolute", "GET http://x/v1/system/live HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/1.1 200 OK"},
		{"garbage", "\x16\x03\x01\x00\x05hello\r\n\r\n", "HTTP/1.1 400 Bad Request"},
		{"large_body", "POST " + nsPath + "/streams HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + r.adminToken(acme) + "\r\nContent-Type: application/json\r\nContent-Length: 2000000\r\n\r\n" +
			strings.Repeat("x", 2000000), "HTTP/1.1 413 Request Entity Too Large"},
		{"method", "BREW /v1/nodes HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/1.1 405 Method Not Allowed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := sendRaw(t, addr, c.text); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestHTTPS(t *testing.T) {
	ca := testcert.NewCA()
	r := newFixture(t, func(o *Options) {
		o.TLS = &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{ca.Server().TLS}}
	})
	addr := r.serve()
	client := &http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool(), MinVersion: tls.VersionTLS12}},
	}
	defer client.CloseIdleConnections()
	res, err := client.Get("https://" + addr + "/v1/system/ready")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if text, _ := io.ReadAll(res.Body); res.StatusCode != http.StatusOK || string(text) != "{\"status\":\"ready\"}\n" {
		t.Errorf("%d %s", res.StatusCode, text)
	}
	if got := sendRaw(t, addr, "GET /v1/system/live HTTP/1.1\r\nHost: x\r\n\r\n"); got != "HTTP/1.0 400 Bad Request" {
		t.Errorf("plain HTTP gets %q", got)
	}
}

// slowController signals entered for each proposal and blocks it until proceed is closed.
type slowController struct {
	Controller
	entered, proceed chan struct{}
}

func (s *slowController) Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
	s.entered <- struct{}{}
	select {
	case <-s.proceed:
		return s.Controller.Propose(ctx, cmd)
	case <-ctx.Done():
		return metadata.Result{}, context.Cause(ctx)
	}
}

// postSlowly sends a POST body in two parts and calls meanwhile between them, after authentication has finished.
func (r *fixture) postSlowly(path, token, first string, meanwhile func(), rest string) *httptest.ResponseRecorder {
	r.t.Helper()
	body, text := io.Pipe()
	req := httptest.NewRequest(http.MethodPost, path, body)
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.s.httpAPI.Handler.ServeHTTP(w, req)
		_ = body.Close()
	}()
	if _, err := io.WriteString(text, first); err != nil {
		r.t.Fatal(err)
	}
	meanwhile()
	_, _ = io.WriteString(text, rest)
	_ = text.Close()
	<-done
	return w
}

// If a tenant is deleted and re-created while a request body is arriving, the request must not affect the new tenant.
func TestSlowRequestCannotAffectRecreatedTenant(t *testing.T) {
	r := newFixture(t)
	token := r.token(acme, "tenant.manage:tenant:"+acme, "rbac.policy.manage:tenant:"+acme)
	w := r.postSlowly(rulesPath+"policies", token, `{"subject":"p:before",`, func() {
		r.recreateTenant(acme)
	}, `"object":"tenant:`+acme+`","action":"tenant.manage"}`)
	if w.Code != http.StatusUnauthorized || r.c.Image().PolicyCount() != 0 {
		t.Errorf("got %d %s, and %d policies", w.Code, w.Body, r.c.Image().PolicyCount())
	}
}

// If a role gains a broader policy while the request body is arriving, authorization uses the new policy.
func TestSlowRequestSeesUpdatedRole(t *testing.T) {
	r := newFixture(t)
	policy := metadata.Policy{Tenant: acme, Subject: "role:r", Object: "stream:acme/ns/s", Action: "stream.publish"}
	r.propose(metadata.PutPolicy{Policy: policy})
	policy.Object, policy.Action = "tenant:acme", "tenant.manage"
	w := r.postSlowly(rulesPath+"groupings", r.token(acme, permAssign), `{"user":"p:me",`, func() {
		r.propose(metadata.PutPolicy{Policy: policy})
	}, `"role":"role:r"}`)
	if w.Code != http.StatusForbidden || r.c.Image().GroupingCount() != 0 {
		t.Errorf("got %d %s, and %d groupings", w.Code, w.Body, r.c.Image().GroupingCount())
	}
}

// Draining fails the readiness probe, and Close waits for in-flight requests.
func TestGracefulClose(t *testing.T) {
	slow := &slowController{entered: make(chan struct{}), proceed: make(chan struct{})}
	r := newFixture(t, func(o *Options) { slow.Controller, o.Controller = o.Controller, slow })
	addr := r.serve()
	done := make(chan string, 1)
	go func() {
		done <- sendRaw(t, addr, fmt.Sprintf("POST %s/streams HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\nContent-Length: 14\r\n\r\n{\"stream\":\"s\"}", nsPath, r.adminToken(acme)))
	}()
	<-slow.entered
	r.s.Drain()
	if res := r.expect(http.StatusServiceUnavailable, http.MethodGet, "/v1/system/ready", "", ""); res.code() != codeDraining {
		t.Errorf("code %s", res.code())
	}
	r.expect(http.StatusServiceUnavailable, http.MethodGet, "/v1/system/health", "", "")
	r.expect(http.StatusOK, http.MethodGet, "/v1/system/live", "", "")
	closed := make(chan error, 1)
	go func() { closed <- r.s.Close(context.Background()) }()
	close(slow.proceed)
	if err := <-closed; err != nil {
		t.Errorf("close: %v", err)
	}
	if got := <-done; got != "HTTP/1.1 201 Created" {
		t.Errorf("got %q", got)
	}
}

// When its context is done, Close aborts in-flight requests and returns an error.
func TestForcedClose(t *testing.T) {
	slow := &slowController{entered: make(chan struct{}), proceed: make(chan struct{})}
	r := newFixture(t, func(o *Options) { slow.Controller, o.Controller = o.Controller, slow })
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- r.s.Serve(ln) }()
	done := make(chan string, 1)
	go func() {
		done <- sendRaw(t, ln.Addr().String(),
			"DELETE "+nsPath+" HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer "+r.adminToken(acme)+"\r\n\r\n")
	}()
	<-slow.entered
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := r.s.Close(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("close: %v", err)
	}
	if got := <-done; strings.HasPrefix(got, "HTTP/1.1 2") {
		t.Errorf("got %q", got)
	}
	if err := <-ended; !errors.Is(err, ErrServerClosed) {
		t.Errorf("serve: %v", err)
	}
}

func TestWriteTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &slowController{entered: make(chan struct{}, 1), proceed: make(chan struct{})}
		r := newFixture(t, func(o *Options) { slow.Controller, o.Controller = o.Controller, slow })
		start := time.Now()
		res := r.expect(http.StatusServiceUnavailable, http.MethodPost, nsPath+"/streams",
			r.adminToken(acme), `{"stream":"s"}`)
		if elapsed := time.Since(start); res.code() != codeUnavailable || elapsed != 10*time.Second {
			t.Errorf("%s after %s", res, elapsed)
		}
	})
}

func TestWriteTimeoutExcludesBodyRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &slowController{entered: make(chan struct{}, 1), proceed: make(chan struct{})}
		r := newFixture(t, func(o *Options) { slow.Controller, o.Controller = o.Controller, slow })
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			<-slow.entered
			time.Sleep(time.Second)
			close(slow.proceed)
		})
		w := r.postSlowly(nsPath+"/streams", r.adminToken(acme), `{"stream":`,
			func() { time.Sleep(bodyTimeout - time.Second/2) }, `"s"}`)
		if w.Code != http.StatusCreated {
			t.Errorf("got %d %s", w.Code, w.Body)
		}
	})
}

func TestOptionsValidation(t *testing.T) {
	r := newFixture(t)
	good := r.s.opts
	good.Registerer = nil
	for name, change := range map[string]func(*Options){
		"no_controller":              func(o *Options) { o.Controller = nil },
		"no_verifier":                func(o *Options) { o.Verifier = nil },
		"previous_token_alone":       func(o *Options) { o.Bootstrap = BootstrapOptions{Previous: "x"} },
		"tokens_without_permissions": func(o *Options) { o.Bootstrap.DeveloperPermissions = nil },
	} {
		bad := good
		change(&bad)
		if _, err := New(bad); err == nil {
			t.Errorf("%s: New succeeded, want an error", name)
		}
	}
	if _, err := New(good); err != nil {
		t.Error(err)
	}
}

// panickingController is a Controller whose Propose method panics.
type panickingController struct{ Controller }

func (panickingController) Propose(context.Context, metadata.Command) (metadata.Result, error) {
	panic("a fault")
}

// A handler panic returns 500, is logged with its route and stack, and releases the request's slots.
func TestHandlerPanicIsRecovered(t *testing.T) {
	core, logs := observer.New(zapcore.ErrorLevel)
	r := newFixture(t, func(o *Options) { o.Controller, o.Logger = panickingController{o.Controller}, zap.New(core) })
	admin := r.adminToken(acme)
	for range maxWorkers + 1 {
		res := r.sendTo(r.s.httpAPI.Handler, newRequest(http.MethodPost, nsPath+"/streams", admin, `{"stream":"s"}`))
		if res.status != http.StatusInternalServerError || res.code() != codeInternal ||
			strings.Contains(res.text, "fault") {
			t.Errorf("got %s", res)
		}
	}
	all := logs.FilterMessage("handler panicked").All()
	if len(all) != maxWorkers+1 {
		t.Fatalf("%d entries, want %d", len(all), maxWorkers+1)
	}
	fields := all[0].ContextMap()
	if stack, _ := fields["stack"].(string); fields["route"] != "/v1/tenants/{tenant}/namespaces/{namespace}/streams" ||
		fields["panic"] != "a fault" || !strings.Contains(stack, "panickingController") {
		t.Errorf("logged %v", fields)
	}
	if len(r.s.workerSlots) != 0 || len(r.s.readSlots) != 0 || len(r.s.accountSlots.entries) != 0 ||
		len(r.s.addressSlots.entries) != 0 {
		t.Error("slots leaked")
	}
}
