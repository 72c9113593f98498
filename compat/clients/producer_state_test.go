package clients

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// When a partition has forgotten a librdkafka producer, Felix defers the producer's next batch once. That must not
// cost the application an error or one of its retries.
func TestLibrdkafkaContinuesAfterItsProducerStateIsGone(t *testing.T) {
	if suite.server.Kind() != harness.Felix {
		t.Skip("Apache Kafka does not defer batches")
	}
	server, err := harness.NewFelix(harness.Options{FelixEnv: []string{
		"FELIX_PRODUCER_EXPIRY_SECONDS=1", "FELIX_DURABLE_RETENTION_INTERVAL_SECONDS=1",
	}})
	if err == nil {
		err = server.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	shared := suite.addr
	suite.addr = server.Addr()
	t.Cleanup(func() {
		suite.addr = shared
		if err := server.Stop(); err != nil {
			t.Error(err)
		}
	})
	expired := func() float64 {
		n, _ := harness.SumMetric(t.Context(), "felix_log_producers_expired_total", server.ListenerAddr("metrics"))
		return n
	}
	for _, name := range []string{"librdkafka 1", "librdkafka 2"} {
		for _, c := range []struct {
			retries       string
			transactional bool
		}{{"1", false}, {"2147483647", false}, {"1", true}, {"2147483647", true}} {
			t.Run(fmt.Sprintf("%s/%+v", name, c), func(t *testing.T) {
				// The producer writes one record to each partition every four seconds, and its state expires in between.
				const partitions = 4
				admin := newAdmin(t)
				topic := fmt.Sprint("forgotten-", nameCounter.Add(1))
				create := func() {
					if _, err := admin.CreateTopic(t.Context(), partitions, 1, nil, topic); err != nil {
						t.Fatal(err)
					}
				}
				create()
				config := map[string]string{"retries": c.retries}
				if c.transactional {
					config["transactional.id"] = topic
				}
				var mu sync.Mutex
				var acked int
				stop := startStream(t, client(t, name), agent.Request{
					Op: agent.OpLoad, Topic: topic, Config: config,
					Load: &agent.Load{
						Name: "p", Rate: 1, Burst: true, MaxInFlight: 100, First: make([]int64, partitions),
						Transactional: c.transactional,
					},
				}, func(e agent.Event) {
					mu.Lock()
					defer mu.Unlock()
					acked += len(e.Acks)
					if e.Failed != "" {
						t.Error(e.Failed)
					}
				})
				defer func() {
					if _, err := stop(); err != nil {
						t.Error(err)
					}
				}()
				rounds := func() int {
					mu.Lock()
					defer mu.Unlock()
					return acked / partitions
				}
				awaitRound := func(goal string) {
					before := rounds()
					testutil.EventuallyWithin(t, time.Minute, goal, func() bool { return rounds() > before })
				}
				awaitRound("the first records are stored")
				before := expired()
				testutil.Eventually(t, "the state expires", func() bool { return expired() >= before+partitions })
				awaitRound("the producer continues without its state")
				if _, err := admin.DeleteTopic(t.Context(), topic); err != nil {
					t.Fatal(err)
				}
				create()
				awaitRound("the producer continues in the recreated topic")
			})
		}
	}
}
