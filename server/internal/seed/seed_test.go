package seed

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

func TestDefaultReplicationFactorCountsBrokers(t *testing.T) {
	for _, tc := range []struct {
		controllers, brokers string // one letter for each node
		configured, want     int
	}{
		{"", "a", 0, 1},
		{"a", "xyz", 0, 3},
		{"a", "axy", 0, 3},
		{"a", "xy", 0, 1},
		{"abc", "a", 0, 3},
		{"abc", "x", 0, 1},
		{"abc", "abc", 2, 2},
	} {
		c, b := config.ClusterConfig{DefaultReplicationFactor: tc.configured}, metadata.NewBuilder(metadata.NewImage(nil))
		for _, id := range tc.controllers {
			c.Controllers = append(c.Controllers, config.Controller{ID: string(id), Addr: "host:1"})
		}
		for i, id := range tc.brokers {
			b.PutNode(metadata.Node{ID: ids.NodeID(id), Broker: ids.BrokerID(i + 1)})
		}
		if got := defaultReplicas(&c, b.Build(1)); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

func TestSeederOutwaitsASlowElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Seeder{Config: &config.Config{}, Logger: zap.NewNop()}
		s.Config.Cluster.Controllers = []config.Controller{{ID: "a", Addr: "host:1"}}
		elected := time.Now().Add(time.Minute)
		err := s.awaitLeader(t.Context(), func(context.Context) error {
			if time.Now().Before(elected) {
				return controller.ErrNotController
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
}
