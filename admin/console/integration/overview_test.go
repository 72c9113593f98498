package integration

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// The nodes require TLS and SASL. Each has its own certificate, from a CA that no node knows.
func TestSecuredClusterIsUsableThroughOneNodeAndShowsAFailover(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	const secret = "0123456789abcdef"
	dir, ca := t.TempDir(), testcert.NewCA()
	secretFile := filepath.Join(dir, "admin.secret")
	if err := os.WriteFile(secretFile, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	cluster := servertest.NewCluster(t, 3, servertest.WithSetting("development_dir", ""),
		servertest.WithSetting("admin.secret_file", secretFile))
	for _, node := range cluster.Nodes {
		cert, key, err := ca.Issue(x509.Certificate{
			DNSNames: []string{"localhost"}, NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().AddDate(0, 0, 5),
		}).WriteFiles(dir, node.ID())
		if err != nil {
			t.Fatal(err)
		}
		for name, value := range map[string]string{"tls.cert": cert, "tls.key": key, "api_tls_cert": cert, "api_tls_key": key} {
			node.Configure(servertest.WithSetting(name, value))
		}
	}
	cluster.Start()
	b := newBrowser(t, cluster.Nodes[0])
	b.base = strings.Replace(b.base, "http:", "https:", 1)
	b.client.Transport = &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}}
	b.get("/signin/link?code=").want(http.StatusUnauthorized).without("development mode")
	b.post("/signin", "user", "admin", "password", secret).want(http.StatusOK, "Overview")

	b.post("/streams", "action", "create", "name", "positions", "shards", "3", "ephemeral", "on").want(http.StatusOK)
	b.post("/streams", "action", "create", "name", "orders", "shards", "3", "consistency", "Quorum").want(http.StatusOK)
	for shard := range 3 {
		b.post("/streams/default/orders/publish", "action", "publish", "shard", fmt.Sprint(shard),
			"value", fmt.Sprint("value-", shard)).want(http.StatusOK, "Published")
	}
	b.post("/streams/default/positions/publish", "action", "publish", "value", "in-memory").want(http.StatusOK, "Published")
	b.await("/streams/default/positions", "in-memory")
	b.confirm("/streams/default/positions/settings", "delete", "confirm", "positions").want(http.StatusOK)
	b.await("/streams/default/orders/shards", "<td>node-1</td>", "<td>node-2</td>", "<td>node-3</td>")
	b.await("/", "3 of 3", "A certificate of node node-2 needs attention", "node-2.pem expires on")

	b.post("/streams", "action", "create", "name", "single", "shards", "3", "replicas", "1").want(http.StatusOK)
	b.await("/streams?search=single", ">0 B<")
	b.await("/nodes/node-3", "volume is used", " free</small>")
	cluster.Nodes[2].Kill()
	b.await("/nodes/node-3", "requires a running broker")
	b.await("/nodes", " free</small>")
	b.await("/", "node-3 is not responding", "Under-replicated: ", "Partition 0: down", "Partition 1: down",
		"Partition 2: down")
	b.await("/streams/default/orders", "value-0", "value-1", "value-2")

	// An offline shard makes the totals of its own stream unknown.
	b.await("/streams", ">single<", " B</td>").without(">0 B<")
	b.await("/streams/default/single/trim?before=end", "is unavailable")
	b.await("/streams/default/single/settings", "all records of", "an unknown number of unfinished jobs")
}

func TestOverviewCountsInternalPartitionsSeparately(t *testing.T) {
	t.Parallel()
	cluster := servertest.NewCluster(t, 1)
	cluster.Start()
	b := signInByLink(t, cluster.Nodes[0])
	b.post("/streams", "action", "create", "name", "orders", "shards", "3").want(http.StatusOK)
	b.get("/").want(http.StatusOK, "<span>Partitions</span><strong>3</strong>", " internal</small>")
}
