package server

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestHandoverAndLeaseAffectLeadershipAndHealth(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 2, 1)
		stays, leaves := startMember(t, plan[0]), startMember(t, plan[1])
		topic := metadata.NewTopic{
			ID: ids.NewTopicID(), Tenant: "default", Namespace: "default", Name: "orders", Durable: true, KafkaSemantics: true,
			Assignment: [][]ids.BrokerID{{leaves.broker.Self(), stays.broker.Self()}},
		}
		res, err := stays.seeder.Propose(t.Context(), metadata.CreateTopics{Topics: []metadata.NewTopic{topic}})
		if err != nil || res.Items[0].Err != nil {
			t.Fatalf("create topic: %+v, %v", res, err)
		}
		health := func() int {
			w := httptest.NewRecorder()
			leaves.admin.serveHealth(w, nil)
			return w.Code
		}
		testutil.EventuallyWithin(t, time.Minute, "the node is healthy", func() bool { return health() == http.StatusOK })

		leaves.handOver(t.Context(), nil)
		testutil.EventuallyWithin(t, time.Minute, "the other node serves", func() bool {
			_, err := stays.broker.Term(ids.ShardID{Topic: topic.ID})
			return err == nil
		})
		_ = leaves.liveness.agent.Surrender(t.Context()) // the lease ends even if the controller is not informed
		if got := health(); got != http.StatusServiceUnavailable {
			t.Errorf("without a lease, /health returned %d", got)
		}
	})
}
