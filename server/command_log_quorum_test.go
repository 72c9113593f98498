package server_test

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/servertest"
)

func TestControllersRecoverTheirMetadata(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := servertest.StartCluster(t, 3)
		survivor := c.Nodes[2]
		felixLog := func(want int, args ...string) {
			t.Helper()
			var out bytes.Buffer
			p := server.Process{Args: append(append([]string{"log"}, args...), survivor.DataDir()), Out: &out, Err: &out}
			if got := server.Main(t.Context(), p); got != want {
				t.Fatalf("felix log %v: status %d, want %d\n%s", args, got, want, &out)
			}
		}
		const namespaces = "/v1/tenants/default/namespaces"
		checkMetadata := func() {
			t.Helper()
			for _, n := range c.Nodes {
				if body := n.CallAPI(http.MethodGet, namespaces, nil); !bytes.Contains(body, []byte("kept")) {
					t.Fatalf("%s has namespaces %s", n.ID(), body)
				}
			}
		}
		c.Nodes[0].CallAPI(http.MethodPost, namespaces, map[string]any{"namespace": "kept"})

		survivor.Kill()
		if err := os.WriteFile(filepath.Join(survivor.DataDir(), "raft", "raft.db"), []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		felixLog(6, "verify")
		c.Start()
		checkMetadata()

		c.Nodes[0].Wipe()
		c.Nodes[1].Wipe()
		survivor.Kill()
		felixLog(0, "repair", "--yes")
		felixLog(0, "recover-quorum", "--yes")
		c.Start()
		checkMetadata()
		if body := survivor.CallAPI(http.MethodGet, "/v1/controllers", nil); bytes.Count(body, []byte("node_id")) != 3 {
			t.Errorf("controllers: %s", body)
		}
	})
}
