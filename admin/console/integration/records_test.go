package integration

import (
	"bytes"
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/routing"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

const streamsPath = "/v1/tenants/default/namespaces/default/streams"

func newProducer(t testing.TB, node *servertest.Server, opts ...kgo.Opt) *kgo.Client {
	producer := must[*kgo.Client](t)(kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(node.Addrs().Kafka), kgo.DefaultProduceTopic("orders"), kgo.ProducerBatchMaxBytes(12_000_000),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50 * time.Millisecond),
	}, opts...)...))
	t.Cleanup(producer.Close)
	return producer
}

func produceRecords(t testing.TB, producer *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func publishValues(t testing.TB, node *servertest.Server, stream string, values ...[]byte) {
	t.Helper()
	c := must[*client.Client](t)(client.Connect(t.Context(), node.ClientConfig()))
	defer func() { _ = c.Close() }()
	p := must[*client.Publisher](t)(c.NewPublisher(client.Stream{Name: stream}, client.PublisherOptions{Guarantee: client.AtLeastOnce}))
	defer func() { _ = p.Close(t.Context()) }()
	must[client.Ack](t)(p.PublishBatch(t.Context(), nil, values...))
}

// recordIDs returns the listed records as "shard:offset".
func (p page) recordIDs() (ids []string) {
	for _, match := range regexp.MustCompile(`data-record="(.*?)"`).FindAllStringSubmatch(p.body, -1) {
		ids = append(ids, match[1])
	}
	return ids
}

// href returns the path of the first link that matches a pattern with one group, or "".
func (p page) href(pattern string) string {
	if match := regexp.MustCompile(pattern).FindStringSubmatch(p.body); match != nil {
		return strings.TrimPrefix(html.UnescapeString(match[1]), "/console")
	}
	return ""
}

// walk follows the links with the given relation, and returns the records of each page and the last page's path.
func (b *browser) walk(path, rel string) (pages [][]string, last string) {
	b.t.Helper()
	for path != "" {
		p := b.get(path).want(http.StatusOK)
		pages, last, path = append(pages, p.recordIDs()), path, p.href(`rel="`+rel+`" href="(.*?)"`)
	}
	return pages, last
}

// produceOrders writes records one second apart to shards 0 to 2 of "orders", unevenly, and returns their IDs.
func produceOrders(t *testing.T, node *servertest.Server, count int, start time.Time) (ids []string) {
	var records []*kgo.Record
	for i := range count {
		records = append(records, &kgo.Record{
			Partition: []int32{0, 1, 0, 0, 2, 0, 1}[i%7], Timestamp: start.Add(time.Duration(i) * time.Second),
			Value: fmt.Appendf(nil, `{"order":%d,"padding":%q}`, i, strings.Repeat("x", i%3*1000)),
		})
	}
	produceRecords(t, newProducer(t, node, kgo.ProducerBatchMaxBytes(20_000)), records...)
	for _, r := range records {
		ids = append(ids, fmt.Sprintf("%d:%d", r.Partition, r.Offset))
	}
	return ids
}

func reversed[T any](list []T) []T {
	list = slices.Clone(list)
	slices.Reverse(list)
	return list
}

func TestPagesCoverAllShardsInTimeOrder(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 4)
	start := time.Now().UTC().Add(-time.Hour).Truncate(time.Second)
	ids := produceOrders(t, node, 180, start)
	matching := func(pattern string) []string {
		return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !regexp.MustCompile(pattern).MatchString(id) })
	}
	b := signInByLink(t, node)
	for query, want := range map[string][]string{
		"":                        reversed(ids),
		"start=oldest":            ids,
		"start=oldest&shard=0":    matching(`^0:`),
		"start=offset&offset=10":  matching(`:\d\d+$`),
		"start=offset&offset=999": nil,
		"start=time&time=" + start.Add(70*time.Second).Format("2006-01-02+15:04:05"): ids[70:],
		"start=time&time=0s": nil,
	} {
		forward, last := b.walk("/streams/default/orders?"+query, "next")
		if diff := cmp.Diff(want, slices.Concat(forward...)); diff != "" {
			t.Errorf("%q (-want +got):\n%s", query, diff)
		}
		if strings.Contains(query, "offset") || strings.Contains(query, "time") {
			continue
		}
		if back, _ := b.walk(last, "prev"); !cmp.Equal(forward, reversed(back)) {
			t.Errorf("%q: the pages were %v, but %v on the way back", query, forward, back)
		}
	}
	for query, want := range map[string]string{
		"start=time&time=1767225600": "Append 000", "start=time&time=soon": "Enter a time", "shard=4": "from 0 to 3", "cursor=!": "cursor in this link", "start=x": "must be newest",
	} {
		b.get("/streams/default/orders?"+query).want(http.StatusOK, want, "Show records")
	}
}

func TestOnlyCommittedRecordsAreShown(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	producer := newProducer(t, node, kgo.TransactionalID("shop"))
	for _, value := range []string{"committed-1", "aborted", "committed-2", "aborted", "still-open"} {
		err := producer.BeginTransaction()
		if produceRecords(t, producer, kgo.StringRecord(value)); err == nil && value != "still-open" {
			err = producer.EndTransaction(t.Context(), value != "aborted")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	b := signInByLink(t, node)
	for _, query := range []string{"", "?start=oldest"} {
		b.get("/streams/default/orders"+query).want(http.StatusOK, "committed-1", "committed-2").without("aborted", "still-open")
	}
	b.get("/streams/default/orders/records/0/2").want(http.StatusNotFound, "no committed record")
}

func TestHostileRecordsAreEscapedAndTruncated(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	node := servertest.Start(t)
	producer := newProducer(t, node)
	must[kadm.CreateTopicResponse](t)(kadm.NewClient(producer).CreateTopic(t.Context(), 1, 1,
		map[string]*string{"max.message.bytes": new("12000000")}, "orders"))
	const script = "<script>alert(1)</script>"
	large := bytes.Repeat([]byte("\x00\xff<html>.."), 1_000_000)
	produceRecords(t, producer,
		&kgo.Record{Key: []byte(script), Value: []byte(`{"a":"` + script + `"}`), Headers: []kgo.RecordHeader{{Key: script, Value: []byte(script)}}},
		&kgo.Record{Value: large}, &kgo.Record{Key: []byte("deleted")})
	b := signInByLink(t, node)
	for _, path := range []string{"", "?view=text", "/records/0/0"} {
		b.get("/streams/default/orders"+path).want(http.StatusOK, script).without(script)
	}
	for _, path := range []string{"", "/records/0/1"} {
		p := b.get("/streams/default/orders"+path).want(http.StatusOK, "00 ff 3c 68", "Truncated", "9.5 MiB", "/records/0/1/value")
		if len(p.body) > 1<<20 {
			t.Errorf("%s has %d bytes", p.url, len(p.body))
		}
	}
	file := b.get("/streams/default/orders/records/0/1/value")
	if file.body != string(large) || file.header.Get("Content-Type") != "application/octet-stream" ||
		!strings.HasPrefix(file.header.Get("Content-Disposition"), "attachment") {
		t.Errorf("downloaded %d bytes with the headers %v", len(file.body), file.header)
	}
}

func TestStreamsWithoutAKafkaNameUseTheNativeProtocol(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	node := servertest.Start(t)
	node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": "orders.v1", "shards": 2, "durable": true})
	node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": "positions"})
	b := signInByLink(t, node)
	for _, name := range []string{"orders.v1", "positions"} {
		path := "/streams/default/" + name
		publishValues(t, node, "default/"+name, []byte("first-value"))
		tail := b.listen(path + "/tail/events")
		tail.until("Live")
		b.post(path+"/publish", "action", "publish", "value", "second-value", "shard", "0", "headers", "a=b").
			want(http.StatusOK, "felixctl produce "+ids.StreamName("default", name)+" second-value")
		tail.until("second-value").want(http.StatusOK, ">a</button></dt><dd>b</dd>").without("first-value")
		b.await(b.await(path, "first-value", "second-value").href(`href="([^"]*/value[^"]*)"`), "second-value")
		b.get(path+"/shards").want(http.StatusOK, "online", "node-1")
	}
	b.get("/streams/default/orders.v1?start=time&time=1h").want(http.StatusOK, "first-value", "second-value")
	b.await("/streams/default/positions?q=first", "1 of the 2 recent records").without("second-value")

	// A key has the same shard on both protocols.
	for _, name := range []string{"keyed", "keyed.v1"} {
		node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": name, "shards": 3, "durable": true})
		for _, key := range []string{"a", "b", "c"} {
			b.post("/streams/default/"+name+"/publish", "action", "publish", "key", key).
				want(http.StatusOK, fmt.Sprintf("to partition %d at", routing.Modulo([]byte(key), 3)))
		}
	}
}

func TestSearchReportsWhatItScannedAndContinues(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 3)
	ids := produceOrders(t, node, 700, time.Now().Add(-time.Hour))
	b := signInByLink(t, node)
	for _, start := range []string{"newest", "oldest"} {
		search := "/streams/default/orders/search?start=" + start
		p := b.listen(search+"&q=:321,").until("[done]").
			want(http.StatusOK, "1 match.", "Scanned 700 records", "700 of 700 offsets", "The search is complete")
		if got := p.recordIDs(); !slices.Equal(got, ids[321:322]) {
			t.Errorf("from the %s: found %v, want %v", start, got, ids[321])
		}
		var found []string
		for path := search + "&q=order"; path != ""; {
			p := b.listen(path).until("[done]")
			found, p.body = append(found, p.recordIDs()...), p.body[strings.LastIndex(p.body, "[replace]"):]
			path = strings.Replace(p.href(`href="(.*?)">Continue`), "?", "/search?", 1)
		}
		if diff := cmp.Diff(slices.Sorted(slices.Values(ids)), slices.Sorted(slices.Values(found))); diff != "" {
			t.Errorf("from the %s (-want +got):\n%s", start, diff)
		}
	}
}

func TestSearchStopsWhenTheBrowserDisconnects(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	producer := newProducer(t, node, kgo.ProducerBatchCompression(kgo.NoCompression()))
	const records, recordBytes = 100, 50_000
	for range records {
		produceRecords(t, producer, &kgo.Record{Value: make([]byte, recordBytes)})
	}
	// At this rate, the search would run until its time limit.
	quota := []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user"}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: recordBytes}},
	}}
	if altered, err := kadm.NewClient(producer).AlterClientQuotas(t.Context(), quota); err != nil || altered[0].Err != nil {
		t.Fatalf("set the quota: %v, %v", altered, err)
	}
	search := signInByLink(t, node).listen("/streams/default/orders/search?start=oldest&q=absent")
	search.until("Scanned").without("complete")
	search.close()
	testutil.Eventually(t, "the search has ended", func() bool { return metric(t, node, "felix_console_event_streams") == 0 })
	if read := metric(t, node, "felix_console_read_bytes_total"); read == 0 || read > records*recordBytes/2 {
		t.Errorf("the search read %v bytes, want a part of the topic", read)
	}
}

func TestTailShowsEveryRecordOrSaysThatItSamples(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 2)
	node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": "positions"})
	b := signInByLink(t, node)
	for _, name := range []string{"orders", "positions"} {
		tail := b.listen("/streams/default/" + name + "/tail/events")
		tail.until("Live")
		publishValues(t, node, name, []byte("a"), []byte("b"), []byte("third-value"))
		if got := tail.until("third-value").without("Sampling").recordIDs(); len(got) != 3 {
			t.Errorf("%s: got the records %v, want 3", name, got)
		}
		publishValues(t, node, name, append(slices.Repeat([][]byte{[]byte("x")}, 149), []byte("end-of-burst"))...)
		if got := tail.until("end-of-burst").without("Sampling", "Skipped").recordIDs(); len(got) != 150 {
			t.Errorf("%s: got %d records of a burst, want 150", name, len(got))
		}
		publishValues(t, node, name, slices.Repeat([][]byte{[]byte("x")}, 500)...)
		if got := tail.until("Sampling").want(http.StatusOK, `class="gap">Skipped`).recordIDs(); len(got) < 20 || len(got) > 40 {
			t.Errorf("%s: got %d records, want the 20 of one interval, or of two if the batch spanned them", name, len(got))
		}
	}
}
