package schemas

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

func TestOnlyTheHealthCheckNeedsNoCredentials(t *testing.T) {
	withFixture(t, func(f *fixture) {
		handler := f.Handler(func(*http.Request, netip.Addr) (*auth.Identity, metadata.ClientCredential, error) {
			return nil, metadata.ClientCredential{}, errors.New("no credentials")
		})
		expect := func(want int, method, path string) {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(f.t.Context(), method, path, nil))
			if w.Code != want {
				f.t.Errorf("%s %s: got %d %s, want %d", method, path, w.Code, w.Body, want)
			}
		}
		expect(http.StatusServiceUnavailable, http.MethodGet, "/health")
		f.SetReady(true)
		expect(http.StatusOK, http.MethodGet, "/health")
		expect(http.StatusOK, http.MethodHead, "/health")
		expect(http.StatusUnauthorized, http.MethodPost, "/health")
		expect(http.StatusUnauthorized, http.MethodGet, "/health/../subjects")
		f.opts.Alone = func() bool { return true }
		expect(http.StatusServiceUnavailable, http.MethodGet, "/health")
	})
}
