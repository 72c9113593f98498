package production

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
	"github.com/felixlog/felix/internal/testutil"
)

const (
	balancerURL = "https://localhost:8443"
	throttled   = "too many authentication attempts"
)

func TestHTTPGuideBehindNginxSurvivesARollingRestartAndAnOldSecret(t *testing.T) {
	const serve = "felix serve --config /etc/felix/felix.yml"
	onTestHosts := strings.NewReplacer("10.0.0.", netns.Subnet).Replace
	guide := onTestHosts(testutil.ReadFile(t, "../../docs/guides/http.md"))
	s := newSite(t)
	s.run(onTestHosts(`felix init --http node-1@10.0.0.1 node-2@10.0.0.2 node-3@10.0.0.3
		for i in 1 2 3; do scp -p felix-config/node-$i/* felix@10.0.0.$i:/etc/felix; done`))
	s.serve(serve, hosts...)
	s.run(`felixctl context add production --from felix-config/felixctl.toml --use
		felixctl cluster status --wait
		felixctl topic create images --partitions 3
		felixctl queue set images resizers --visibility 5s
		felixctl user create app --secret-out old.secret
		felixctl user rm app --yes
		felixctl user create app --secret-out app.secret --grant stream.publish:images \
			--grant group.consume:default/images/resizers`)
	secret, old := strings.TrimSpace(s.run("cat app.secret")), strings.TrimSpace(s.run("cat old.secret"))
	s.startNginx(codeBlocks(guide, "nginx")[0])
	s.startGuideWorker(codeBlocks(guide, "python")[0], secret)

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	post := s.batchSender()
	for range 8 {
		clients.Go(func() {
			for harness.Sleep(ctx, 50*time.Millisecond) == nil {
				if post(old, "stale") == http.StatusOK {
					t.Error("the old secret was accepted")
				}
			}
		})
	}
	var stored []string
	var batches atomic.Int64
	statuses := map[int]int{}
	clients.Go(func() {
		for i := 0; harness.Sleep(ctx, 200*time.Millisecond) == nil; i++ {
			values := []string{fmt.Sprint("a", i), fmt.Sprint("b", i), fmt.Sprint("c", i)}
			status := post(secret, values...)
			if statuses[status]++; status == http.StatusOK {
				stored = append(stored, values...)
				batches.Add(1)
			}
		}
	})
	awaitBatches := func() {
		goal := batches.Load() + 15
		testutil.EventuallyWithin(t, timeout, "batches are stored", func() bool { return batches.Load() >= goal })
	}
	for _, ip := range hosts {
		awaitBatches()
		_, err := s.nodes[ip].Stop()
		s.check(err)
		s.serve(serve, ip)
		s.run("felixctl cluster status --wait")
	}
	awaitBatches()
	stop()
	clients.Wait()

	s.await(func() error {
		log := testutil.ReadFile(t, "worker.log")
		for _, value := range stored {
			if !strings.Contains(log, `"`+value+`"`) {
				return fmt.Errorf("job %s has not run; the worker's log ends with %s", value, log[max(0, len(log)-500):])
			}
		}
		return nil
	})
	if log := testutil.ReadFile(t, "worker.log"); strings.Contains(log, throttled) ||
		statuses[http.StatusTooManyRequests]+statuses[http.StatusUnauthorized] > 0 {
		t.Errorf("valid requests were rejected; the worker's log:\n%s", log)
	}
	t.Logf("%d jobs have run; the statuses of the batches: %v", len(stored), statuses)
}

func basicCredentials(secret string) string {
	return base64.StdEncoding.EncodeToString([]byte("app:" + secret))
}

// startNginx runs the guide's configuration with a node's certificate, which is valid for localhost.
func (s *site) startNginx(config string) {
	config = strings.NewReplacer("443", "8443", "/etc/nginx/felix-ca", "felix-config/ca",
		"/etc/nginx/site.", "felix-config/node-1/server.").Replace(config)
	for _, module := range strings.Fields("client_body proxy fastcgi uwsgi scgi") {
		config += module + "_temp_path temp;\n"
	}
	s.check(os.WriteFile("nginx.conf", []byte(`daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
		http { access_log off; `+config+"}"), 0o644))
	s.startProgram("nginx.log", `exec /usr/sbin/nginx -e stderr -p "$HOME" -c nginx.conf`)
	s.eventually("curl -sSf --cacert felix-config/ca.pem " + balancerURL + "/health")
}

// startGuideWorker runs the guide's Python worker with credentials and a short task.
func (s *site) startGuideWorker(program, secret string) {
	program = `import ssl, urllib.request as r
opener = r.build_opener(r.HTTPSHandler(context=ssl.create_default_context(cafile="felix-config/ca.pem")))
opener.addheaders = [("Authorization", "Basic ` + basicCredentials(secret) + `")]
r.install_opener(opener)
` + strings.NewReplacer("http://127.0.0.1:8082", balancerURL, "stop.wait(5)", "stop.wait(0.01)").Replace(program)
	s.check(os.WriteFile("worker.py", []byte(program), 0o644))
	s.startProgram("worker.log", "exec python3 worker.py")
}

func (s *site) startProgram(log, script string) *harness.Process {
	p, err := harness.StartProcess(log, append(s.shell[:len(s.shell):len(s.shell)], script)...)
	s.check(err)
	s.Cleanup(func() {
		if err := p.Kill(); err != nil || s.Failed() {
			s.Errorf("%s (%v):\n%s", log, err, p.LogTail())
		}
	})
	return p
}

// batchSender returns a function that sends one value to each of the first partitions. It returns the status, or 0.
func (s *site) batchSender() func(secret string, values ...string) int {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.run("cat felix-config/ca.pem")))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 10}
	return func(secret string, values ...string) int {
		var records []string
		for p, value := range values {
			records = append(records, fmt.Sprintf(`{"partition":%d,"value":%q}`, p, value))
		}
		body := strings.NewReader(`{"records":[` + strings.Join(records, ",") + "]}")
		req, _ := http.NewRequestWithContext(s.Context(), http.MethodPost, balancerURL+"/topics/images", body)
		req.Header.Set("Content-Type", "application/vnd.kafka.json.v2+json")
		req.SetBasicAuth("app", secret)
		resp, err := transport.RoundTrip(req)
		if err != nil {
			return 0
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); strings.Contains(string(text), throttled) {
			return http.StatusTooManyRequests
		}
		return resp.StatusCode
	}
}
