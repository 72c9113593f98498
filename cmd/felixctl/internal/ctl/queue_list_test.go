package ctl

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// apiProxy returns the flag for a proxy of the control API, and the number of its requests.
func (s *testServer) apiProxy(t *testing.T) (flags []string, requests *atomic.Int32) {
	requests = new(atomic.Int32)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.Addrs().API})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return []string{
		s.configFlag(), "--controlplane-url=" + server.URL, "--controlplane-token-file=" + filepath.Join(s.devDir(), "api-token"),
	}, requests
}

func TestQueueListAndBackupDoNotAskForEachTopic(t *testing.T) {
	t.Parallel()
	const topics = 20
	s, dir := newServer(t), t.TempDir()
	for i := range topics {
		s.CreateStream(fmt.Sprint("t", i), 1)
	}
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "produce t7 job")
	run(cli.ExitOK, "queue poll t7 mail")
	run(cli.ExitOK, "backup create "+dir)
	for line, want := range map[string]string{"queue ls": "t7     mail", "backup create " + dir: "created backup"} {
		flags, requests := s.apiProxy(t)
		if runner(t, flags...)(cli.ExitOK, line, want); requests.Load() > topics/2 {
			t.Errorf("%s made %d requests", line, requests.Load())
		}
	}

	token := mintToken(t, s.devDir(), nil, "stream.manage:stream:default/default/t7", "stream.subscribe:stream:default/default/*")
	flags, requests := s.apiProxy(t)
	runner(t, flags[0], flags[1], "--controlplane-token="+token)(cli.ExitOK, "queue ls", "t7     mail")
	if requests.Load() > topics/2 {
		t.Errorf("a list by a subscriber made %d requests", requests.Load())
	}
}
