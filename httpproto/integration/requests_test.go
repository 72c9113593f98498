package integration

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

const (
	confluentJSON   = "Content-Type: application/vnd.kafka.json.v2+json"
	confluentBinary = "Content-Type: application/vnd.kafka.binary.v2+json"
	jobsQueue       = "POST /topics/jobs/queues/q/"
)

// httpCluster has a client for the HTTP API of each node.
type httpCluster struct {
	*servertest.Cluster
	t   *testing.T
	via []testhttp.Client
}

func testHTTP(t *testing.T, nodes int, test func(*testing.T, *httpCluster), options ...servertest.Option) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) { test(t, newHTTPCluster(t, testcluster.Start(t, nodes, options...))) })
}

func newHTTPCluster(t *testing.T, cluster *servertest.Cluster) *httpCluster {
	c := &httpCluster{Cluster: cluster, t: t}
	for _, n := range c.Nodes {
		c.via = append(c.via, testhttp.Client{T: t, Addr: n.Addrs().HTTP})
	}
	return c
}

func (c *httpCluster) must(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *httpCluster) dialer() network.Dialer {
	return network.DialerOr(memnet.Context(c.t), &net.Dialer{})
}

func (c *httpCluster) kafka(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.KafkaAddrs()...), kgo.Dialer(c.dialer().DialContext))...)
	c.must(err)
	c.t.Cleanup(cl.Close)
	return cl
}

func (c *httpCluster) native() *client.Client {
	cl, err := client.Connect(memnet.Context(c.t), c.Nodes[0].ClientConfig())
	c.must(err)
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

func (c *httpCluster) createTopic(name string, partitions int32) {
	_, err := kadm.NewClient(c.kafka()).CreateTopic(c.t.Context(), partitions, -1, nil, name)
	c.must(err)
}

func (c *httpCluster) createCache(name string) {
	c.Nodes[0].CallAPI("POST", "/v1/tenants/default/namespaces/default/caches", map[string]any{"cache": name, "shards": 3})
}

// send opens a connection to the first node, and writes the start of a request.
func (c *httpCluster) send(format string, args ...any) net.Conn {
	conn, err := c.dialer().DialContext(c.t.Context(), "tcp", c.via[0].Addr)
	c.must(err)
	c.t.Cleanup(func() { _ = conn.Close() })
	_, err = fmt.Fprintf(conn, format, args...)
	c.must(err)
	return conn
}

// later makes a call in the background, and returns when it waits.
func later(c testhttp.Client, request, body string) <-chan testhttp.Response {
	done := make(chan testhttp.Response, 1)
	go func() { done <- c.Call(request, body) }()
	time.Sleep(time.Second)
	return done
}

func receipts(jobs ...testhttp.Record) string {
	var list []string
	for _, j := range jobs {
		list = append(list, `"`+j.Receipt+`"`)
	}
	return `{"receipts":[` + strings.Join(list, ",") + `]`
}

func TestRecordsAreTheSameInAllThreeProtocols(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		ctx, binary := t.Context(), []byte{0xff, 0, '&', 0xc3}
		encoded := base64.StdEncoding.EncodeToString(binary)
		cases := []struct {
			key, value  []byte
			headers     []kgo.RecordHeader
			query, json string
		}{
			{nil, []byte{}, nil, "", `"key":null,"value":"","headers":[]`},
			{[]byte{}, nil, nil, "key=&tombstone=true", `"key":"","value":null,"headers":[]`},
			{
				[]byte("é"), []byte("\"a\"\n"),
				[]kgo.RecordHeader{{Key: "h", Value: []byte("a:b")}, {Key: "h", Value: []byte{}}},
				"key=%C3%A9&header=h:a:b&header=h:",
				`"key":"é","value":"\"a\"\n","headers":[{"name":"h","value":"a:b"},{"name":"h","value":""}]`,
			},
			{
				binary, binary,
				[]kgo.RecordHeader{{Key: "h", Value: binary}},
				url.Values{"key": {string(binary)}, "header": {"h:" + string(binary)}}.Encode(),
				strings.ReplaceAll(`"key_base64":"X","value_base64":"X","headers":[{"name":"h","value_base64":"X"}]`, "X", encoded),
			},
		}
		c.via[0].Expect(200, "", "POST /topics/escapes/records?key=%3C", "\x00\x00\x00")
		c.via[0].Expect(200, `"key":"<","value_base64":"AAAA"`, "GET /topics/escapes/partitions/0/records", "")
		c.createTopic("t", 1)
		kafka, native, stream := c.kafka(kgo.ConsumeTopics("t")), c.native(), client.Stream{Name: "t"}
		publisher, err := native.NewPublisher(stream, client.PublisherOptions{})
		c.must(err)
		for i, r := range cases {
			c.via[i%3].Expect(200, fmt.Sprintf(`{"partition":0,"offset":%d,`, 3*i), "POST /topics/t/records?"+r.query, string(r.value))
			c.must(kafka.ProduceSync(ctx, &kgo.Record{Topic: "t", Key: r.key, Value: r.value, Headers: r.headers}).FirstErr())
			published := client.Record{Key: r.key, Value: r.value}
			for _, h := range r.headers {
				published.Headers = append(published.Headers, client.Header{Key: h.Key, Value: h.Value})
			}
			_, err := publisher.Publish(ctx, published)
			c.must(err)
		}
		var viaKafka []*kgo.Record
		for len(viaKafka) < 3*len(cases) {
			viaKafka = append(viaKafka, kafka.PollFetches(ctx).Records()...)
		}
		viaNative := 0
		for r, err := range native.Records(ctx, stream, 0, client.ReadOptions{}) {
			c.must(err)
			viaNative++
			want, got := cases[r.Offset/3], viaKafka[r.Offset]
			if r.Offset == 5 {
				continue // the Go client publishes no tombstone
			}
			c.via[r.Offset%3].Expect(200, want.json, fmt.Sprint("GET /topics/t/partitions/0/records?limit=1&from=", r.Offset), "")
			if !reflect.DeepEqual([]any{got.Key, got.Value}, []any{want.key, want.value}) || fmt.Sprint(got.Headers) != fmt.Sprint(want.headers) {
				t.Errorf("offset %d: a Kafka client got %+v, want %+v", r.Offset, got, want)
			}
			if !bytes.Equal(r.Key, want.key) || !bytes.Equal(r.Value, want.value) || fmt.Sprint(r.Headers) != fmt.Sprint(want.headers) {
				t.Errorf("offset %d: a native client got %+v, want %+v", r.Offset, r, want)
			}
		}
		if viaNative != 3*len(cases) {
			t.Errorf("a native client got %d records, want %d", viaNative, 3*len(cases))
		}

		c.createCache("c")
		c.via[0].Expect(204, "", "PUT /caches/c/keys/a%2F%2Fb/c", string(binary))
		c.must(native.Cache("c").Put(ctx, "native", binary, 0))
		c.via[1].Expect(200, string(binary), "GET /caches/c/keys/native", "")
		if got, err := native.Cache("c").Get(ctx, "a//b/c"); !bytes.Equal(got, binary) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestHTTPKeysGoWhereAKafkaProducerSendsThem(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 7)
		kafka := c.kafka()
		for i := range 10 {
			key := fmt.Sprintf(`"key%d"`, i)
			r, err := kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Key: []byte(key)}).First()
			c.must(err)
			want, via := fmt.Sprintf(`"partition":%d,`, r.Partition), c.via[i%3]
			via.Expect(200, want, "POST /topics/t/records?key="+url.QueryEscape(key), "")
			via.Expect(200, want, "POST /topics/t", `{"records":[{"key":`+key+`,"value":null}]}`, confluentJSON)
			via.Expect(200, want, "POST /topics/t",
				`{"records":[{"key":"`+base64.StdEncoding.EncodeToString([]byte(key))+`","value":null}]}`, confluentBinary)
		}
	})
}

func TestHTTPReadReturnsOnlyCommittedRecordsAndWaitsForThem(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		const read = "GET /topics/t/partitions/0/records?"
		c.createTopic("t", 1)
		ctx, kafka := t.Context(), c.kafka(kgo.TransactionalID("x"), kgo.DefaultProduceTopic("t"))
		c.must(kafka.BeginTransaction())
		c.must(kafka.ProduceSync(ctx, kgo.StringRecord("aborted")).FirstErr())
		c.must(kafka.EndTransaction(ctx, kgo.TryAbort))
		time.Sleep(time.Second)
		between := time.Now().UnixMilli()
		c.must(kafka.BeginTransaction())
		c.must(kafka.ProduceSync(ctx, kgo.StringRecord("committed")).FirstErr())
		var waiting []<-chan testhttp.Response
		for _, via := range c.via {
			via.Expect(200, `{"records":[],"next_offset":2,"end_offset":2,`, read, "")
			waiting = append(waiting, later(via, read+"from=latest&wait_ms=30000", ""))
		}
		committed := time.Now()
		c.must(kafka.EndTransaction(ctx, kgo.TryCommit))
		for _, done := range waiting {
			if got := <-done; len(got.Records()) != 1 || *got.Records()[0].Value != "committed" || time.Since(committed) > time.Second {
				t.Errorf("got %+v after %v", got, time.Since(committed))
			}
		}
		c.via[1].Expect(200, `"offset":2`, fmt.Sprint(read, "from_time_ms=", between), "")
		c.via[1].Expect(416, "offset_out_of_range", read+"from=5", "")
	})
}

func TestHTTPJobsAreFinishedThroughAnyNode(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 3)
		for p := range 4 {
			c.via[0].Expect(200, "", fmt.Sprint("POST /topics/jobs/records?partition=", p%3), "job")
		}
		c.via[0].Expect(200, "", "POST /topics/jobs/records?delay_ms=120000", "delayed")
		jobs := c.via[1].Expect(200, `"visibility_ms":5000`, jobsQueue+"claim", `{"count":10,"visibility_ms":5000}`).Records()
		if len(jobs) != 4 {
			t.Fatalf("got %+v", jobs)
		}
		c.via[2].Expect(409, "another queue", "POST /topics/jobs/queues/other/ack", receipts(jobs[0])+"}")
		c.via[2].Expect(200, `"failed":[]`, jobsQueue+"reject", receipts(jobs[0])+"}")
		c.via[0].Expect(200, `"visibility_ms":20000`, jobsQueue+"extend", receipts(jobs[1])+`,"visibility_ms":20000}`)
		c.via[1].Expect(200, `"failed":[]`, jobsQueue+"nack", receipts(jobs[2])+`,"delay_ms":60000}`)

		again := c.via[2].Expect(200, `"attempt":2`, jobsQueue+"claim", `{"count":10,"wait_ms":10000}`).Records()
		if len(again) != 1 || again[0].Partition != jobs[3].Partition || again[0].Offset != jobs[3].Offset {
			t.Fatalf("got %+v, want only the expired job %+v", again, jobs[3])
		}
		for _, action := range []string{"ack", "nack", "extend", "reject"} {
			c.via[0].Expect(409, "stale_receipt", jobsQueue+action, receipts(jobs[3])+"}")
		}
		got := c.via[0].Expect(200, jobs[3].Receipt, jobsQueue+"ack", receipts(jobs[3], jobs[1])+"}")
		if strings.Count(got.Body, `"receipt"`) != 1 {
			t.Errorf("want only the stale receipt to fail, got %s", got.Body)
		}
		for range 2 { // a worker repeats a request whose response was lost
			c.via[1].Expect(200, `"failed":[]`, jobsQueue+"ack", receipts(again[0])+"}")
		}
		time.Sleep(time.Minute)
		if rest := c.via[0].Expect(200, "", jobsQueue+"claim", `{"count":10,"visibility_ms":900000}`).Records(); len(rest) != 1 ||
			rest[0].Partition != jobs[2].Partition || rest[0].Offset != jobs[2].Offset {
			t.Fatalf("got %+v, want only the postponed job %+v", rest, jobs[2])
		}
		time.Sleep(time.Minute)
		c.via[1].Expect(200, `"value":"delayed"`, jobsQueue+"claim", "")
	})
}

func TestReceiptOfADeletedTopicFinishesNoJobOfItsSuccessor(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		claim := func() testhttp.Record {
			c.via[0].Expect(200, "", "POST /topics/jobs/records?partition=0", "job")
			return c.via[0].Expect(200, `"attempt":1`, jobsQueue+"claim", "").Records()[0]
		}
		old := claim()
		waiting := later(c.via[0], jobsQueue+"claim", `{"wait_ms":30000}`)
		_, err := kadm.NewClient(c.kafka()).DeleteTopic(t.Context(), "jobs")
		c.must(err)
		if got := <-waiting; got.Status != 404 {
			t.Errorf("a waiting claim got %+v", got)
		}
		current := claim()
		c.via[0].Expect(409, "deleted", jobsQueue+"ack", receipts(old)+"}")
		c.via[0].Expect(200, "", jobsQueue+"ack", receipts(current)+"}")
	})
}

func TestReceiptIsStaleOnceItsAttemptHasBeenRepeated(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		via, ctx := c.via[0], t.Context()
		via.Expect(200, "", "POST /topics/jobs/records", "job")
		claim := func() testhttp.Record {
			return via.Expect(200, `"attempt":1`, jobsQueue+"claim", `{"visibility_ms":2000,"wait_ms":30000}`).Records()[0]
		}
		queue := func() *client.Queue { return c.native().Queue(client.Stream{Name: "jobs"}, "q") }
		old := claim()
		for _, repeat := range []func(){
			func() {
				c.Nodes[0].Restart()
				time.Sleep(time.Minute)
			},
			func() {
				via.Expect(200, "", jobsQueue+"reject", receipts(old)+"}")
				c.must(queue().Redrive(ctx, 0, 0))
			},
			func() {
				_, err := queue().Seek(ctx, 0, client.Earliest())
				c.must(err)
			},
		} {
			repeat()
			current := claim()
			for _, action := range []string{"ack", "nack", "extend", "reject"} {
				via.Expect(409, "stale_receipt", jobsQueue+action, receipts(old)+"}")
			}
			via.Expect(200, "", jobsQueue+"extend", receipts(current)+"}")
			old = current
		}
		c.Nodes[0].Restart()
		via.Expect(200, "", jobsQueue+"ack", receipts(old)+"}")
	})
}

func TestETagOfADeletedCacheMatchesNothingInItsSuccessor(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		const caches = "/v1/tenants/default/namespaces/default/caches"
		for _, durable := range []bool{true, false} {
			etag := `"v1"`
			for range 2 {
				c.Nodes[0].CallAPI("POST", caches, map[string]any{"cache": "c", "durable": durable})
				current := c.via[0].Expect(204, "", "PUT /caches/c/keys/k", "v").Header.Get("ETag")
				c.via[0].Expect(412, "", "PUT /caches/c/keys/k", "v", "If-Match: "+etag)
				c.Nodes[0].CallAPI("DELETE", caches+"/c", nil)
				etag = current
				time.Sleep(time.Millisecond)
			}
		}
	})
}

func TestRegularHTTPClientReachesAllPartitions(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 2)
		c.createTopic("results", 2)
		claimed, written := map[int]bool{}, map[string]bool{}
		for i := range 200 {
			c.via[0].Expect(200, "", fmt.Sprint("POST /topics/jobs/records?partition=", i%2), "")
		}
		for range 64 {
			claimed[c.via[0].Expect(200, "", jobsQueue+"claim", "").Records()[0].Partition] = true
			for i := range 3 {
				position, _, _ := strings.Cut(c.via[0].Expect(200, "", "POST /topics/results/records", "").Body, ",")
				written[fmt.Sprint(i, position)] = true
			}
		}
		if len(claimed) != 2 || len(written) != 6 {
			t.Errorf("claimed from %v, and wrote to %v", claimed, written)
		}
	})
}

func TestBurstOfJobsReachesAllWaitingHTTPWorkers(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		const workers = 60
		c.createTopic("jobs", 3)
		responses := make(chan testhttp.Response)
		for i := range workers {
			go func() { responses <- c.via[i%3].Call(jobsQueue+"claim", `{"wait_ms":30000}`) }()
		}
		time.Sleep(5 * time.Second)
		started := time.Now()
		c.via[0].Expect(200, "", "POST /topics/jobs", `{"records":[{}`+strings.Repeat(",{}", workers-1)+"]}", confluentJSON)
		for range workers {
			if got := <-responses; len(got.Records()) != 1 || time.Since(started) > time.Second/2 {
				t.Errorf("got %+v after %v", got, time.Since(started))
			}
		}
	})
}

func TestHTTPClientThatLeavesWhileItWaitsGetsNoJob(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 3)
		const body = `{"wait_ms":30000}`
		conn := c.send("%sclaim HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", jobsQueue, len(body), body)
		time.Sleep(time.Second)
		c.must(conn.Close())
		synctest.Wait()
		for p := range 3 {
			c.via[1].Expect(200, "", fmt.Sprint("POST /topics/jobs/records?partition=", p), "job")
		}
		time.Sleep(time.Second)
		if got := c.via[2].Expect(200, "", jobsQueue+"claim", `{"count":3}`); strings.Count(got.Body, `"attempt":1`) != 3 {
			t.Errorf("got %s", got.Body)
		}
	})
}

func TestHTTPWaitsEndWithARevocationOrAStop(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 3)
		const tenant = "/v1/tenants/default"
		_, secret, _ := strings.Cut(string(c.Nodes[0].CallAPI("POST", tenant+"/users", apitypes.CreateUserRequest{Name: "app"})), `"secret":"`)
		secret, _, _ = strings.Cut(secret, `"`)
		for _, action := range []string{"stream.subscribe", "stream.manage"} {
			c.Nodes[0].CallAPI("POST", tenant+"/rbac/policies",
				apitypes.Policy{Subject: "user:app", Action: action, Object: "stream:default/default/jobs"})
		}
		app := testhttp.Client{T: t, Addr: "default%2Fapp:" + secret + "@" + c.via[0].Addr}
		claim := later(app, jobsQueue+"claim", `{"wait_ms":30000}`)
		read := later(app, "GET /topics/jobs/partitions/0/records?wait_ms=30000", "")
		app.Expect(403, "stream.publish", "POST /topics/other/records", "")
		c.Nodes[0].CallAPI("DELETE", tenant+"/users/app", nil)
		c.via[1].Expect(200, "", "POST /topics/jobs/records?partition=0", "secret")
		for _, got := range []testhttp.Response{<-claim, <-read, app.Call(jobsQueue+"claim", "")} {
			if got.Status != 401 {
				t.Errorf("after the revocation: got %+v", got)
			}
		}
		if audited := logs.FilterField(zap.String("protocol", "http")); audited.Len() < 2 {
			t.Errorf("want a denial and a failed authentication in the audit log, got %v", audited.All())
		}

		read = later(c.via[0], "GET /topics/jobs/partitions/1/records?wait_ms=30000", "")
		started := time.Now()
		c.Nodes[0].Stop()
		if got := <-read; got.Status != 200 || time.Since(started) > 20*time.Second {
			t.Errorf("during the stop: got %+v after %v", got, time.Since(started))
		}
	}, servertest.WithLogger(zap.New(core)))
}

func TestHTTPCacheConditionsAndLifetimes(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		const key, counter = " /caches/c/keys/k", " /caches/c/counters/k"
		a, b := c.via[0], c.via[1]
		a.Expect(404, "felixctl cache create", "GET"+key, "")
		c.createCache("c")
		b.Expect(404, "key_not_found", "GET"+key, "")
		b.Expect(412, "", "PUT"+key, "v", `If-Match: "v1"`)
		first := a.Expect(204, "", "PUT"+key, "<script>", "If-None-Match: *", "Content-Type: text/html").Header.Get("ETag")
		b.Expect(412, "precondition_failed", "PUT"+key, "v", "If-None-Match: *")
		h := b.Expect(200, "<script>", "GET"+key, "", "Origin: http://example.com").Header
		if h.Get("ETag") != first || h.Get("Content-Type") != "application/octet-stream" ||
			h.Get("X-Content-Type-Options") != "nosniff" || h.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("got %v, want the ETag %s and a type that is not rendered", h, first)
		}
		b.Expect(304, "", "GET"+key, "", "If-None-Match: "+first)
		large := strings.Repeat("x", 3<<20)
		second := b.Expect(204, "", "PUT"+key, large, "If-Match: "+first).Header.Get("ETag")
		for _, via := range c.via {
			via.Expect(200, large, "GET"+key, "")
			via.Expect(412, "", "PUT"+key, "v", "If-Match: "+first)
			via.Expect(412, "", "DELETE"+key, "", "If-Match: "+first)
		}
		a.Expect(204, "", "DELETE"+key, "", "If-Match: "+second)
		a.Expect(204, "", "DELETE"+key, "")
		a.Expect(204, "", "PUT"+key+"?ttl_ms=5000", "")
		a.Expect(200, `{"value":1,"ttl_ms":5000}`, "POST"+counter, `{"ttl_ms":5000}`)
		time.Sleep(1500 * time.Millisecond)
		b.Expect(200, `{"value":-2,"ttl_ms":3`, "POST"+counter, `{"delta":-3,"ttl_ms":9000}`)
		a.Expect(200, `{"value":-2,"ttl_ms":3`, "GET"+counter, "")
		b.Expect(200, "", "GET"+key, "")
		time.Sleep(6 * time.Second)
		b.Expect(404, "key_not_found", "GET"+key, "")
		b.Expect(404, "key_not_found", "GET"+counter, "")
		a.Expect(200, `{"value":1}`, "POST"+counter, "")
		b.Expect(204, "", "DELETE"+counter, "")
		a.Expect(404, "key_not_found", "GET"+counter, "")
	})
}

func TestBadHTTPRequestsStoreNothing(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 1)
		c.createCache("c")
		const produce, batch = "POST /topics/jobs/records", "POST /topics/jobs"
		for _, r := range []struct {
			status                      int
			text, request, body, header string
		}{
			{403, "Origin", produce, "a=b", "Origin: http://example.com"},
			{403, "web pages", produce, "a=b", "Origin: null"},
			{403, "web pages", jobsQueue + "claim", "", "Sec-Fetch-Site: same-site"},
			{403, "web pages", "PUT /caches/c/keys/k", "", "Origin: http://example.com"},
			{405, "use POST", "OPTIONS /topics/jobs/records", "", "Origin: http://example.com"},
			{400, "unknown query parameter", produce + "?dely_ms=1", "", ""},
			{400, "delay_ms must be", produce + "?delay_ms=-1", "", ""},
			{400, "NAME:VALUE", produce + "?header=x", "", ""},
			{400, "no body", produce + "?tombstone=true", "x", ""},
			{404, "partitions 0 to 0", produce + "?partition=1", "", ""},
			{413, "too_large", produce, strings.Repeat("x", 13<<20), ""},
			{415, "Content-Encoding", produce, "x", "Content-Encoding: gzip"},
			{415, "Content-Type", batch, `{"records":[{}]}`, ""},
			{400, "not valid", batch, `{"records":[{},`, confluentJSON},
			{400, "record 1", batch, `{"records":[{},{"value":"?"}]}`, confluentBinary},
			{404, "partitions", batch, `{"records":[{},{"partition":1}]}`, confluentJSON},
			{413, "max.message.bytes", batch, `{"records":[{},{"value":"` + strings.Repeat("x", 2<<20) + `"}]}`, confluentJSON},
			{404, "does not exist", "POST /topics/__consumer_offsets/records", "", ""},
			{400, "count must be", jobsQueue + "claim", `{"count":101}`, ""},
			{400, "unknown field", jobsQueue + "claim", `{"wait":1}`, ""},
			{400, "not a receipt", jobsQueue + "ack", `{"receipts":["x"]}`, ""},
			{400, "the condition", "PUT /caches/c/keys/k", "", `If-None-Match: "1"`},
			{400, "the condition", "PUT /caches/c/keys/k", "", `If-Match: "0"`},
			{400, "UTF-8", "PUT /caches/c/keys/caf%E9", "", ""},
			{400, "UTF-8", "POST /caches/c/counters/caf%E9", "", ""},
			{400, "UTF-8", "POST /topics/jobs/queues/caf%E9/claim", "", ""},
			{400, "encoding must be", jobsQueue + "claim", `{"encoding":"hex"}`, ""},
			{400, "encoding must be", "GET /topics/jobs/partitions/0/records?encoding=hex", "", ""},
			{400, "position of the job", jobsQueue + "cancel", `{"offset":0}`, ""},
			{400, "invalid_request", jobsQueue + "cancel", `{"partition":0,"offset":9}`, ""},
			{404, "partitions 0 to 0", jobsQueue + "cancel", `{"partition":1,"offset":0}`, ""},
			{400, "end with a key", "PUT /caches/c/keys/", "", ""},
			{401, "TENANT/USER", produce, "", "Felix-Tenant: other"},
			{404, "does not exist", "PUT /caches/none/keys/k", strings.Repeat("x", 8<<20), ""},
			{400, "percent-encode", "PUT /caches/c/keys/a/../k", "", ""},
			{404, "openapi.yaml", "GET /", "", ""},
		} {
			c.via[0].Expect(r.status, r.text, r.request, r.body, strings.FieldsFunc(r.header, func(c rune) bool { return c == '\n' })...)
		}
		for _, start := range []string{produce + " HTTP/1.1\r\nHo", produce + " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nslow"} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			conn := c.send("%s", start)
			context.AfterFunc(ctx, func() { _ = conn.Close() })
			if got, _ := io.ReadAll(conn); ctx.Err() != nil || len(got) > 0 && !bytes.HasPrefix(got, []byte("HTTP/1.1 400")) {
				t.Errorf("a slow request got %q, %v", got, ctx.Err())
			}
			cancel()
		}
		c.via[0].Expect(200, `"end_offset":0`, "GET /topics/jobs/partitions/0/records", "")
		c.via[0].Expect(404, "key_not_found", "GET /caches/c/keys/k", "")
	})
}

func TestHTTPWriteWithoutAMajoritySaysWhetherItMayBeStored(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 3)
		c.via[0].Expect(200, "", "POST /topics/t", `{"records":[{"partition":0},{"partition":1},{"partition":2}]}`, confluentJSON)
		c.Nodes[1].Kill()
		c.Nodes[2].Kill()
		var responses []testhttp.Response
		for p := range 3 {
			responses = append(responses, c.via[0].Call(fmt.Sprint("POST /topics/t/records?partition=", p), "doubtful"))
		}
		c.Nodes[1].Restart()
		c.Nodes[2].Restart()
		for p, got := range responses {
			c.via[0].Expect(200, "", fmt.Sprint("POST /topics/t/records?partition=", p), "last")
			stored := strings.Count(c.via[0].Expect(200, "last", fmt.Sprintf("GET /topics/t/partitions/%d/records", p), "").Body, "doubtful")
			unknown := got.Status == 504 && strings.Contains(got.Body, "outcome_unknown") && stored <= 1
			rejected := got.Status == 503 && got.Header.Get("Retry-After") != "" && stored == 0
			if !unknown && !rejected {
				t.Errorf("partition %d: got %+v, and the record was stored %d times", p, got, stored)
			}
		}
	})
}

func TestHTTPClientsAreThrottledByKafkaQuotas(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 1)
		_, err := kadm.NewClient(c.kafka()).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: "client-id"}}, Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1024}},
		}})
		c.must(err)
		c.via[0].Expect(200, "", "POST /topics/t/records", strings.Repeat("x", 20<<10))
		wait, err := time.ParseDuration(c.via[0].Expect(429, "quota_exceeded", "POST /topics/t/records", "x").Header.Get("Retry-After") + "s")
		c.must(err)
		time.Sleep(wait)
		c.via[0].Expect(200, `"offset":1`, "POST /topics/t/records", "x")
	})
}
