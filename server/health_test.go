package server

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHealthReportsFullDisk(t *testing.T) {
	n := startFixtureNode(t, t.TempDir())
	a := &adminServer{faults: n.countFaults, diskFull: func() bool { return true }}
	a.state.Store(int32(serving))
	w := httptest.NewRecorder()
	if a.serveHealth(w, nil); w.Code != http.StatusServiceUnavailable {
		t.Errorf("got %d %q, want 503", w.Code, w.Body)
	}
}
