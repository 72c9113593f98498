package integration

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/schemas/serde"
	"github.com/felixlog/felix/server/servertest"
)

func TestRecordsAreDecodedWithReadableSchemas(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b := signInByLink(t, node)
	b.get("/schemas").want(http.StatusOK, "No schemas yet")

	registry := must[*sr.Client](t)(sr.NewClient(sr.URLs("http://"+node.Addrs().SchemaRegistry), sr.HTTPClient(b.client)))
	register := func(subject string, kind sr.SchemaType, text string) {
		must[int](t)(registry.RegisterSchema(t.Context(), subject, sr.Schema{Type: kind, Schema: text}, -1, -1))
	}
	register("orders-value", sr.TypeAvro, `{"type":"record","name":"Order","fields":[{"name":"cents","type":"int"}]}`)
	register("shop/item.proto", sr.TypeProtobuf, `syntax = "proto3"; message Item { string sku = 1; }`)
	register("orders-key", sr.TypeJSON, `{"type":"integer"}`)
	encode := func(id byte, payload string) []byte { return append([]byte{0, 0, 0, 0, id}, payload...) }
	produceRecords(t, newProducer(t, node),
		kgo.StringRecord("plain"),
		&kgo.Record{Key: encode(3, "77"), Value: encode(1, "\x54")},
		&kgo.Record{Value: []byte("\x0a\x03<i>"), Headers: []kgo.RecordHeader{{Key: serde.ValueHeader, Value: encode(2, "\x00")}}},
		kgo.SliceRecord(encode(99, "")), kgo.SliceRecord(encode(1, "\xff")))

	const path = "/streams/default/orders"
	for _, start := range []string{"?start=newest", "?start=oldest"} {
		p := b.get(path+start).want(http.StatusOK, `{"cents":42}`, `{"sku":`, "JSON</span> 77",
			`/schemas/ids/1">Avro schema 1`, "message <code>Item</code>", "Schema 99 not found", "Schema 1 cannot decode").without("<i>")
		if got := fmt.Sprint(slices.Sorted(slices.Values(p.recordIDs()))); got != "[0:0 0:1 0:2 0:3 0:4]" {
			t.Errorf("%s: got the records %s", start, got)
		}
		b.listen(path+"/search"+start+"&q=:42").until("[done]").
			want(http.StatusOK, "1 match.", "Scanned 5 records", "2 records could not be decoded")
	}
	b.get(path+"/records/0/1").want(http.StatusOK, `"cents"`)
	b.get(path+"/records/0/1?view=hex").want(http.StatusOK, "00 00 00 00 01 54").without("cents")

	queue := connect(t, node).Queue(client.Stream{Name: "orders"}, "packers")
	for _, job := range must[[]client.Job](t)(queue.Poll(t.Context(), 0, client.PollOptions{MaxJobs: 3})) {
		if err := queue.DeadLetter(t.Context(), job); err != nil {
			t.Fatal(err)
		}
	}
	b.get("/queues/default/orders/packers/dead-letters").
		want(http.StatusOK, "JSON</span> 77", `{"cents":42}`, serde.ValueHeader)

	node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": "positions"})
	publishValues(t, node, "positions", encode(1, "\x54"))
	b.await("/streams/default/positions?q=:42", "cents")

	b.get("/schemas?search=ITEM").want(http.StatusOK, "shop/item.proto", "Protobuf").without("orders-value")
	b.get("/schemas?cursor=orders-value").want(http.StatusOK, "orders-value").without("orders-key")
	b.get("/schemas/ids/2").want(http.StatusOK, "<h1>shop/item.proto", "string sku = 1;", "BACKWARD", "READWRITE")
	b.get("/schemas/subject?name=..").want(http.StatusNotFound, "Subject '..' not found")

	viewer := signIn(t, node, "viewer", createUser(t, node, "viewer", "stream.subscribe:stream:default/default/*"))
	viewer.get(path).want(http.StatusOK, "schema.read permission", "00 00 00 00 01 54").without("cents", "sku")
	viewer.get("/schemas").want(http.StatusOK, "No schemas yet")
	viewer.get("/schemas/subject?name=orders-value").want(http.StatusForbidden)

	secret := createUser(t, node, "clerk", "stream.subscribe:stream:default/default/*")
	b.post("/access/users/clerk", "action", "grant", "allow", "schema.read", "object", "subject:default/orders-*").
		want(http.StatusOK, "Granted schema.read", ">schema.manage</option>")
	signIn(t, node, "clerk", secret).get(path).want(http.StatusOK, "cents").without("sku")

	must[[]int](t)(registry.DeleteSubject(t.Context(), "orders-value", sr.SoftDelete))
	b.get("/schemas/ids/1").want(http.StatusOK, ">deleted<", `"cents"`)

	if err := registry.SetMode(t.Context(), sr.ModeImport, "odd")[0].Err; err != nil {
		t.Fatal(err)
	}
	must[int](t)(registry.RegisterSchema(t.Context(), "odd", sr.Schema{Schema: "{"}, 50, 1))
	b.get("/schemas").want(http.StatusOK, "not parsed")
	b.get("/schemas/ids/50").want(http.StatusOK, "Felix cannot parse this schema")
}
