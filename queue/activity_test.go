package queue

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func TestEachQueueCountsItsThroughputAndFailures(t *testing.T) {
	registry := prometheus.NewRegistry()
	run(t, Options{Registerer: registry}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(4), "0/1 1/1 2/1 3/1")
		h.ok(h.Ack(ctx, 0), h.report(AckRelease, 1, 1, ""), h.report(AckReject, 2, 1, ""))
		time.Sleep(time.Minute) // the last claim expires
		families, err := registry.Gather()
		h.ok(err)
		got := map[string]float64{}
		for _, f := range families {
			if m := f.GetMetric()[0]; len(m.GetLabel()) > 0 && m.GetLabel()[0].GetValue() == h.name {
				got[f.GetName()] = m.GetCounter().GetValue()
			}
		}
		h.equal(results(got["felix_queue_deliveries_total"], got["felix_queue_acks_total"],
			got["felix_queue_failures_total"], got["felix_queue_dead_lettered_total"]), "[4 1 3 1]")
	})
}

func TestActivityLastsAsLongAsAnyShardOfItsQueue(t *testing.T) {
	all, key := activities{byQueue: map[activityKey]*activity{}}, activityKey{group: "q"}
	first, second := all.acquire(key), all.acquire(key)
	all.release(key, first)
	if third := all.acquire(key); first != second || third != second {
		t.Error("the shards do not share their counters")
	}
	all.release(key, second)
	all.release(key, second)
	if len(all.byQueue) > 0 {
		t.Error("the counters outlast the queue")
	}
}
