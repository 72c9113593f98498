package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

// awaitTierProblem waits until the status has exactly one problem, which contains parts, or none if there are no parts.
func (c *tieredCluster) awaitTierProblem(parts ...string) {
	c.T.Helper()
	testutil.Within(c.T, 3*time.Minute, func() error {
		time.Sleep(5 * time.Second) // virtual; each request asks every node
		var page apitypes.ReplicationPage
		body := c.Cluster.Nodes[0].CallAPI(http.MethodGet, "/v1/placement/replication?limit=1", nil)
		testutil.Must(c.T, json.Unmarshal(body, &page))
		if len(page.TierProblems) != min(len(parts), 1) {
			return fmt.Errorf("got %+v", page.TierProblems)
		}
		for _, part := range parts {
			if p := page.TierProblems[0]; !strings.Contains(p.Problem+"; "+p.Remedy, part) {
				return fmt.Errorf("no %q in %+v", part, p)
			}
		}
		return nil
	})
}

func TestStatusHasOneProblemForAnOutageOrAWrongStore(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		c.Create("t", 3)
		c.Store.SetHook(func(context.Context, storetest.Op, string, func() error) error {
			return errors.New("no route")
		})
		c.Produce("t", 0, 11)
		c.awaitTierProblem("unreachable on node-1, node-2, node-3", "KiB waiting", "of t in tenant default",
			"no route", "disks grow")
		c.Store.SetHook(nil)
		c.AwaitOffset("t", testcluster.AtLocalStart, 10)
		c.awaitTierProblem()

		n := c.Cluster.Nodes[2]
		n.SetTierStore(nil)
		n.Restart()
		c.Produce("t", 11, 21)
		c.awaitTierProblem("was not found on node-3", "has no object store", "local deletion is suspended")
	})
}

// requestCheck sends one request for a check of partition 0 of the topic t.
func requestCheck(t *testing.T, n *servertest.Server, id string) (check apitypes.TierCheck) {
	path := "/v1/tenants/default/namespaces/default/streams/t/tier/check?read_all=true&id=" + id
	testutil.Must(t, json.Unmarshal(n.CallAPI(http.MethodGet, path, nil), &check))
	return check
}

func TestCheckOutlivesItsRequestsUntilItIsAbandoned(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		oneReplica := servertest.WithSetting("default_replication_factor", "1")
		c := &tieredCluster{testcluster.Tiered{T: t, Store: storetest.NewMemory(), Cluster: servertest.NewCluster(t, 2, oneReplica)}}
		controller := c.Cluster.Nodes[0]
		controller.Configure(servertest.WithSetting("roles", "controller"), servertest.WithSetting("kafka.listen", ""),
			servertest.WithSetting("http.listen", ""),
			servertest.WithSetting("quic_bind", ""))
		c.Cluster.Nodes[1].SetTierStore(c.Store)
		c.Cluster.Start()
		c.Kafka = testcluster.DialKafka(t, []string{c.Cluster.Nodes[1].Addrs().Kafka},
			kgo.ProducerBatchCompression(kgo.NoCompression()))
		c.Admin = kadm.NewClient(c.Kafka)
		c.Create("t", 1)
		c.Produce("t", 0, 21)
		c.AwaitOffset("t", testcluster.AtLocalStart, 20)

		var reads atomic.Int32
		c.Store.SetHook(func(ctx context.Context, _ storetest.Op, name string, do func() error) error {
			if strings.Contains(name, "/store/") {
				return do() // the node's periodic check
			}
			reads.Add(1)
			defer reads.Add(-1)
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(25 * time.Second):
				return do()
			}
		})
		began, check := time.Now(), apitypes.TierCheck{}
		for !check.Done && time.Since(began) < 10*time.Minute {
			check = requestCheck(t, controller, "a")
		}
		if took := time.Since(began); check.Objects != 2 || check.Damage != nil || took < time.Minute {
			t.Errorf("got %+v after %s", check, took)
		}

		requestCheck(t, controller, "b")
		time.Sleep(30 * time.Second)
		if n := reads.Load(); n != 0 {
			t.Errorf("an abandoned check has %d requests in flight", n)
		}
	})
}
