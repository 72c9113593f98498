package servertest

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestCredentialsAndMetadataSurviveCrashAndWipe(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := StartCluster(t, 3)
		first := c.Node("node-1")
		first.CreateStream("orders", 1)
		credentials := func() string {
			return testutil.ReadFile(t, first.CAFile()) + testutil.ReadFile(t, first.files().SigningKey())
		}
		before := credentials()

		for _, s := range c.Nodes {
			s.Kill()
		}
		first.Wipe()
		c.Start()

		if credentials() != before {
			t.Error("the CA or the signing key changed")
		}
		for _, s := range c.Nodes {
			got := s.CallAPI(http.MethodGet, "/v1/tenants/default/namespaces/default/streams/orders", nil)
			if !strings.Contains(string(got), `"replication_factor":3`) || !strings.Contains(string(got), `"Quorum"`) {
				t.Errorf("%s: got %s, want three replicas", s.ID(), got)
			}
		}
	})
}

func TestClusterReplicatesOverSeveralConnectionsOnAnyMachine(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := NewCluster(t, 3)
		c.Nodes[2].cores = 1
		c.Start()
		testutil.Within(t, time.Minute, func() error {
			resp, err := httpClient(t).Get("http://" + c.Nodes[0].Addrs().Metrics + "/metrics")
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			metrics, err := io.ReadAll(resp.Body)
			for _, want := range []string{`{peer="node-2"} 4`, `{peer="node-3"} 1`} {
				if !strings.Contains(string(metrics), "felix_broker_replication_connections"+want+"\n") {
					return fmt.Errorf("the metrics lack the connections %s", want)
				}
			}
			return err
		})
	})
}
