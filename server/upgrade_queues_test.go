package server_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

// atVersion3 has a cluster that is not finalized, and a topic "wide" with a job on each of three partitions.
func atVersion3(t *testing.T, test func(context.Context, releaseFixture)) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		f := openRelease(t, "0.4.0", "cluster")
		f.startNodes(3)
		f.must(f.admin.CreateTopic(t.Context(), 3, 3, nil, "wide"))
		for p := range int32(3) {
			job := &kgo.Record{Topic: "wide", Partition: p, Value: []byte("job"), Timestamp: time.UnixMilli(f.start.UnixMilli())}
			f.must(f.kafka.ProduceSync(t.Context(), job).First())
		}
		test(t.Context(), f)
	})
}

// wantLags expects the lag of a queue on each partition of "wide".
func (f releaseFixture) wantLags(ctx context.Context, name, want string) {
	f.t.Helper()
	var lags []any
	for p := range uint32(3) {
		info, err := f.native.Queue(client.Stream{Name: "wide"}, name).Describe(ctx, p)
		f.must(nil, err)
		lags = append(lags, info.Lag)
	}
	f.want(want, lags...)
}

func TestQueueThatOnlyOnePartitionHasIsCompletedAfterTheUpgrade(t *testing.T) {
	atVersion3(t, func(ctx context.Context, f releaseFixture) {
		for _, name := range []string{"idle", "shared"} {
			f.must(nil, f.native.Queue(client.Stream{Name: "wide"}, name).Join(ctx, 1))
		}
		consumer := f.dial(kgo.ShareGroup("shared"), kgo.ConsumeTopics("wide"))
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		for got := 0; got < 3; got += len(consumer.PollFetches(limited).Records()) {
			f.must(nil, limited.Err())
		}
		time.Sleep(10 * time.Second)
		f.wantLags(ctx, "idle", "0 1 0") // 0.4.0 could not read a reservation

		f.finalizeLatestVersion()
		time.Sleep(10 * time.Second)
		f.wantLags(ctx, "idle", "1 1 1")
	})
}

func TestCancellationCreatesAQueueOnEveryPartitionBeforeVersion4(t *testing.T) {
	atVersion3(t, func(ctx context.Context, f releaseFixture) {
		f.Nodes[0].CallAPI(http.MethodPatch, "/v1/tenants/default/namespaces/default/streams/wide/queue-groups/g/settings",
			map[string]any{"max_attempts": 3})
		q := f.native.Queue(client.Stream{Name: "wide"}, "g")
		testutil.Within(f.t, time.Minute, func() error { // the partition's leader may not have the settings yet
			_, err := q.Cancel(ctx, 1, 0)
			return err
		})
		f.wantLags(ctx, "g", "1 0 1")
	})
}

func TestFirstClaimMakesFewCallsForEachPartitionBeforeVersion4(t *testing.T) {
	atVersion3(t, func(ctx context.Context, f releaseFixture) {
		const partitions = 30
		f.must(f.admin.CreateTopic(ctx, partitions, 3, nil, "wider"))
		time.Sleep(10 * time.Second)
		calls := func() (sum int) {
			for _, n := range f.Nodes {
				sum += f.metric(n, "felix_peer_requests_total")
			}
			return sum
		}
		before := calls()
		testhttp.Client{T: f.t, Addr: f.Nodes[0].Addrs().HTTP}.Expect(200, `"jobs":[]`, "POST /topics/wider/queues/g/claim", "")
		if n := calls() - before; n > 5*partitions {
			f.t.Errorf("the claim has made %d calls", n)
		}
	})
}

func TestHTTPWorkerReachesOtherLeadersBeforeVersion4(t *testing.T) {
	atVersion3(t, func(_ context.Context, f releaseFixture) {
		const get, post = "GET /topics/wide/queues/g", "POST /topics/wide/queues/g/"
		c := testhttp.Client{T: f.t, Addr: f.Nodes[0].Addrs().HTTP}
		each := func(request, fields string) {
			jobs := c.Expect(200, `"value":"job"`, post+"claim", `{"count":3,"wait_ms":5000}`).Records()
			f.want("3", len(jobs))
			for _, j := range jobs {
				c.Expect(200, `"failed":[]`, post+"extend", `{"receipts":["`+j.Receipt+`"]}`)
				c.Expect(200, `"failed":[]`, post+request, `{"receipts":["`+j.Receipt+`"]`+fields+`}`)
			}
		}
		c.Expect(200, `{"ready":3,"waiting":0,"blocked":0,"claimed":0,"dead":0,"exists":false}`, get, "")
		each("nack", `,"delay_ms":1000`)
		c.Expect(200, `"waiting":3,"blocked":0,"claimed":0,"dead":0}`, get, "")
		each("reject", `,"error":"bad"`)
		f.want("3", len(c.Expect(200, `"state":"dead"`, get+"/jobs?state=dead", "").Records()))
		c.Expect(200, `{"count":3}`, post+"redrive", `{"all":true}`)
		each("reject", "")
		for p := range 3 {
			at := fmt.Sprintf(`{"partition":%d,"offset":0`, p)
			c.Expect(200, `{"reason":"rejected"`, fmt.Sprintf("%s/dead-letters?from=%d:0", get, p), "")
			c.Expect(200, `"value_base64":"am9i"`, fmt.Sprintf("GET /topics/wide/partitions/%d/records?encoding=base64", p), "")
			c.Expect(200, `{"count":1}`, post+"redrive", at+"}")
			c.Expect(200, `"state":"ready"`, fmt.Sprintf("%s/jobs/%d/0", get, p), "")
			c.Expect(404, "no job", fmt.Sprintf("%s/jobs/%d/1", get, p), "")
			c.Expect(409, "timestamp_mismatch", post+"cancel", at+`,"timestamp_ms":1}`)
			c.Expect(200, "cancelled", post+"cancel", fmt.Sprintf(`%s,"timestamp_ms":%d}`, at, f.start.UnixMilli()))
			c.Expect(200, "", fmt.Sprint("POST /topics/wide/records?partition=", p), "job")
		}
		each("ack", "")
		c.Expect(200, `{"count":0}`, post+"discard", `{"all":true}`)
		c.Expect(200, `{"ready":0,"waiting":0,`, get, "")
	})
}

// A node of 0.4.0 could not load what these would store.
func TestCounterIDsAndSQSWaitForVersion4(t *testing.T) {
	atVersion3(t, func(_ context.Context, f releaseFixture) {
		f.Nodes[0].CallAPI("POST", "/v1/tenants/default/namespaces/default/caches", map[string]any{"cache": "sums", "shards": 1})
		for i, n := range f.Nodes {
			c := testhttp.Client{T: f.t, Addr: n.Addrs().HTTP}
			c.Expect(200, fmt.Sprintf(`{"value":%d}`, i+1), "POST /caches/sums/counters/k", "", "Idempotency-Key: a")
			testhttp.SQS{Client: c, KeyID: "x", SecretKey: "y"}.Expect(400, "features finalize", "CreateQueue", "", `"QueueName":"q"`)
		}
	})
}
