package tour

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

const cacheSteps = `bin/felixctl cluster status --wait --timeout 1m
bin/felixctl cache describe sessions || bin/felixctl cache create sessions
bin/felixctl cache put sessions anna online
[[ $(curl -s localhost:8082/caches/sessions/keys/anna) == online ]]
`

func TestTourWorksBesideOtherPrograms(t *testing.T) {
	for _, addr := range []string{":8080", ":5000", "127.0.0.1:8443", ":8081", ":8180", ":5101", ":9093"} {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			t.Errorf("the program on %s received a request for %s", addr, r.URL)
		}))
		_ = s.Listener.Close()
		s.Listener = ln
		s.Start()
		t.Cleanup(func() { s.CloseClientConnections(); s.Close() })
	}
	udp, err := net.ListenPacket("udp", ":5001")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	run(t, "make run\n"+cacheSteps+`grep :18443/ data/dev/console-link
bin/felixctl cluster status --controlplane-token-file data/dev/api-token
stop
timeout 20 bin/felix serve --api-listen 127.0.0.1:8443 2>&1 | grep 'already in use'
make cluster
`+cacheSteps+`stop
node=
for i in 1 2 3; do bin/felix serve --config data/config/node-$i.yml >>node.log 2>&1 & node+=" $!"; done
`+cacheSteps)
}
