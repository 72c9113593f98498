package integration

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestSearchCountsEachRecordThatItCannotDecodeOnce(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	var records []*kgo.Record
	for i := range 300 {
		records = append(records, kgo.StringRecord(fmt.Sprintf(`{"n":%d}`, i)), kgo.StringRecord(`{"n":`), kgo.StringRecord("\x00\x00\x00\x00\x09"))
	}
	produceRecords(t, newProducer(t, node), records...)
	b := signInByLink(t, node)
	for _, start := range []string{"newest", "oldest"} {
		var matches, undecoded int
		for path := "/streams/default/orders/search?start=" + start + "&filter=" + url.QueryEscape("value.n >= 50"); path != ""; {
			p := b.listen(path).until("[done]")
			matches, p.body = matches+len(p.recordIDs()), p.body[strings.LastIndex(p.body, "[replace]"):]
			n, _ := strconv.Atoi(regexp.MustCompile(`(\d+) records could not be decoded`).FindStringSubmatch(p.body)[1])
			undecoded, path = undecoded+n, strings.Replace(p.href(`href="([^"]*)">Continue`), "?", "/search?", 1)
		}
		if matches != 250 || undecoded != 600 {
			t.Errorf("from the %s: got %d matches and %d undecoded records, want 250 and 600", start, matches, undecoded)
		}
	}
	b.listen("/streams/default/orders/search?start=oldest&undecoded=1&filter=value.n=1").until("[done]").
		want(http.StatusOK, "Schema 9 not found", "instead of the matches")
	b.get("/streams/default/orders?column=value.%3Cb%3E").want(http.StatusOK, "is not valid at position 7").without("<b>")

	node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": "positions"})
	publishValues(t, node, "positions", []byte(`{"n":1}`), []byte(`{"n":2}`), []byte("text"))
	b.await("/streams/default/positions?filter=value.n=2", "1 of the 3 recent", "1 record could not be decoded")
}

func TestPublishEncodesOrAsksIfItCannotSeeTheSchema(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b := signInByLink(t, node)
	registry := must[*sr.Client](t)(sr.NewClient(sr.URLs("http://"+node.Addrs().SchemaRegistry), sr.HTTPClient(b.client)))
	register := func(subject string, kind sr.SchemaType, text string) {
		must[int](t)(registry.RegisterSchema(t.Context(), subject, sr.Schema{Type: kind, Schema: text}, -1, -1))
	}
	register("orders-key", sr.TypeAvro, `"long"`)
	register("orders-value", sr.TypeProtobuf, `syntax = "proto3"; message A {} message B { string sku = 1; }`)
	const path = "/streams/default/orders"
	b.post(path+"/publish", "action", "publish", "key", "7", "value", `{"sku":"x"}`, "schema-message", "B").
		want(http.StatusOK, "Avro</span> 7", `Protobuf</span> {"sku":`)
	b.post(path+"/publish", "action", "publish", "key", "seven", "value", "{}").want(http.StatusUnprocessableEntity, "The key does not match")

	b.post(path+"/publish", "action", "publish", "key", "1e65000", "value", "{}").
		want(http.StatusUnprocessableEntity, "the key is too large", "felixctl command")

	clerk := signIn(t, node, "clerk", createUser(t, node, "clerk", "stream.publish:stream:default/default/orders"))
	clerk.get(path+"/publish").want(http.StatusOK, "cannot tell whether")
	clerk.post(path+"/publish", "action", "publish", "value", "{}").want(http.StatusUnprocessableEntity, "The value may need a schema")
	clerk.post(path+"/publish", "action", "publish", "value", "{}", "schema", "raw").want(http.StatusOK, "at offset 1")
	clerk.post(path+"/publish", "action", "publish", "key", "7", "value", "{}", "schema", "raw").
		want(http.StatusUnprocessableEntity, "The key may need a schema")

	// Protobuf stores no empty string.
	b.post(path+"/publish", "action", "publish", "value", `{"sku":""}`, "schema-message", "B").want(http.StatusOK, `{"sku":""}`)

	must[[]int](t)(registry.DeleteSubject(t.Context(), "orders-value", sr.SoftDelete))
	b.post(path+"/publish", "action", "publish", "value", "{}", "schema", "orders-value").
		want(http.StatusUnprocessableEntity, "orders-value no longer exists")

	draft := []string{"action", "register", "name", "orders-key ", "type", "Avro", "schema", `"double"`, "base"}
	b.post("/schemas/register", "action", "check", "name", "bad\x01name", "type", "Avro", "schema", `"my text"`).want(http.StatusOK, "my text")
	clerk.post("/schemas/register", append(draft, "1")...).want(http.StatusUnprocessableEntity, "schema.read permission")
	b.post("/schemas/register", append(draft, "0")...).want(http.StatusUnprocessableEntity, "has changed since the check", `+"double"`)
	b.post("/schemas/register", append(draft, "1")...).want(http.StatusOK, "Version 2")
}
