package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/server/internal/ports"
)

// httpGet fetches a path from the HTTP server at addr.
func httpGet(ctx context.Context, addr, path string) (status int, body string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return 0, "", err
	}
	dialer := network.DialerOr(ctx, &net.Dialer{})
	client := http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	res, err := client.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return res.StatusCode, string(text), err
}

func TestAdminProbes(t *testing.T) {
	reg := newRegistry()
	a := newAdminServer(reg.Registry, newMetrics(reg), zap.NewNop(), false)
	ln, err := ports.Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a.serve(t.Context(), ln, zap.NewNop())
	defer func() {
		if err := a.close(); err != nil {
			t.Error(err)
		}
	}()
	check := func(path string, status int, body string) {
		t.Helper()
		gotStatus, gotBody, err := httpGet(t.Context(), a.addr, path)
		if err != nil || gotStatus != status || !strings.Contains(gotBody, body) {
			t.Errorf("%s: got %d %q %v, want %d %q", path, gotStatus, gotBody, err, status, body)
		}
	}
	check("/live", 200, "live")
	check("/ready", 503, "starting")
	check("/caught-up", 503, "starting")
	a.setState(serving)
	check("/ready", 200, "ready")
	check("/metrics", 200, "felix_ready_state 1\n")
	a.setState(draining)
	check("/ready", 503, "draining")
	check("/caught-up", 503, "draining")
	check("/live", 200, "live")
	check("/metrics", 200, "felix_ready_state 0\n")
	check("/metrics", 200, "felix_build_info{")
	check("/metrics", 200, "go_goroutines")
	check("/metrics", 200, "process_cpu_seconds_total")
	check("/metrics", 200, `felix_drain_forced_total{subsystem="kafka"} 0`)
	check("/healthz", 404, "")
	check("/debug/pprof/", 404, "")

	b := newAdminServer(reg.Registry, a.metrics, zap.NewNop(), true)
	ln, err = ports.Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b.serve(t.Context(), ln, zap.NewNop())
	defer func() {
		if err := b.close(); err != nil {
			t.Error(err)
		}
	}()
	if status, _, err := httpGet(t.Context(), b.addr, "/debug/pprof/goroutine?debug=1"); err != nil || status != 200 {
		t.Errorf("profiles on loopback: got %d, %v", status, err)
	}
}

func TestLoopbackMetricsListenerRejectsForeignHosts(t *testing.T) {
	reg := newRegistry()
	handler := newAdminServer(reg.Registry, newMetrics(reg), zap.NewNop(), true).server.Handler
	for host, want := range map[string]int{"attacker.example:8080": 421, "localhost:8080": 200, "[::1]:8080": 200} {
		for _, path := range []string{"/metrics", "/debug/pprof/cmdline"} {
			w, req := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), "GET", "http://"+host+path, nil)
			if handler.ServeHTTP(w, req); w.Code != want {
				t.Errorf("%s%s: got %d, want %d", host, path, w.Code, want)
			}
		}
	}
}

func TestHealthReportsFullDisk(t *testing.T) {
	a := &adminServer{faults: func() int { return 0 }, diskFull: func() bool { return true }}
	a.state.Store(int32(serving))
	w := httptest.NewRecorder()
	if a.serveHealth(w, nil); w.Code != http.StatusServiceUnavailable {
		t.Errorf("got %d %q, want 503", w.Code, w.Body)
	}
}

func TestLocksAreSampledOnlyDuringAProfile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := newRegistry()
		handler := newAdminServer(reg.Registry, newMetrics(reg), zap.NewNop(), true).server.Handler
		profile := func() int {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "http://localhost/debug/pprof/mutex?seconds=30", nil))
			return w.Code
		}
		before, first := runtime.SetMutexProfileFraction(-1), make(chan int)
		go func() { first <- profile() }()
		synctest.Wait()
		if rate, second := runtime.SetMutexProfileFraction(-1), profile(); rate == 0 || second != 409 {
			t.Errorf("during a profile, the sampling rate is %d and a second one gets status %d", rate, second)
		}
		if status, rate := <-first, runtime.SetMutexProfileFraction(-1); status != 200 || rate != before {
			t.Errorf("got status %d, and then the sampling rate %d", status, rate)
		}
	})
}
