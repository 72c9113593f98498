package api

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"
)

// The readiness check has a deadline, and its result is cached for one second.
func TestReadiness(t *testing.T) {
	asked, problem := 0, error(nil)
	r := newFixture(t, func(o *Options) {
		o.Ready = func(ctx context.Context) error {
			asked++
			if _, ok := ctx.Deadline(); !ok {
				t.Error("Ready was called without a deadline")
			}
			return problem
		}
	})
	r.expect(http.StatusOK, http.MethodGet, "/v1/system/ready", "", "")
	problem = errors.New("no leader is known")
	r.expect(http.StatusOK, http.MethodGet, "/v1/system/ready", "", "")
	r.now = r.now.Add(time.Second)
	if res := r.expect(http.StatusServiceUnavailable, http.MethodGet, "/v1/system/ready", "", ""); res.body["message"] != "no leader is known" {
		t.Errorf("%s", res)
	}
	r.expect(http.StatusServiceUnavailable, http.MethodGet, "/v1/system/health", "", "")
	r.expect(http.StatusOK, http.MethodGet, "/v1/system/live", "", "")
	if asked != 2 {
		t.Errorf("Ready called %d times, want 2", asked)
	}
}
