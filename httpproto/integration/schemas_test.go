package integration

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/schemas/serde"
	"github.com/felixlog/felix/server/servertest"
)

const (
	saleV1    = `{"type":"record","name":"Sale","fields":[{"name":"item","type":"string"}]}`
	saleV2    = `{"type":"record","name":"Sale","fields":[{"name":"item","type":"string"},{"name":"cups","type":"int","default":1}]}`
	saleProto = `syntax = "proto3"; package shop; message Sale { string item = 1; } message Refund { string item = 2; }`
	tea       = `{"item":"tea"}`

	writeJSON = "POST /topics/jobs/records?schema=latest"
	readJSON  = "GET /topics/jobs/partitions/0/records?encoding=json"
)

func (c *httpCluster) registry() testhttp.Client {
	return testhttp.Client{T: c.t, Addr: c.Nodes[0].Addrs().SchemaRegistry}
}

// register returns the ID of a new version.
func (c *httpCluster) register(subject, schemaType, schema string, references ...any) uint32 {
	c.t.Helper()
	body, _ := json.Marshal(map[string]any{"schemaType": schemaType, "schema": schema, "references": references})
	var created struct{ ID uint32 }
	c.must(json.Unmarshal([]byte(c.registry().Expect(200, "", "POST /subjects/"+subject+"/versions", string(body)).Body), &created))
	return created.ID
}

func prefixed(id uint32, payload string) string {
	return string(binary.BigEndian.AppendUint32([]byte{0}, id)) + payload
}

func inBase64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// batchOf returns the body of a request to /batch.
func batchOf(values ...string) string {
	var records []string
	for _, v := range values {
		records = append(records, `{"value_base64":"`+inBase64(v)+`"}`)
	}
	return `{"records":[` + strings.Join(records, ",") + `]}`
}

func TestJSONIsEncodedAndDecodedInEachFormat(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		for i, tc := range []struct{ schemaType, schema, query, payload, message string }{
			{"AVRO", saleV1, "", "\x06tea", ""},
			{"PROTOBUF", saleProto, "", "\x00\x0a\x03tea", `"schema_message":"shop.Sale",`},
			{"PROTOBUF", saleProto, "&message=shop.Refund", "\x02\x02\x12\x03tea", `"schema_message":"shop.Refund",`},
			{"JSON", `{"properties":{"item":{"type":"string"}}}`, "", tea, ""},
		} {
			name := fmt.Sprint("t", i)
			topic, queue := " /topics/"+name, " /topics/"+name+"/queues/q/"
			c.createTopic(name, 1)
			id := c.register(name+"-value", tc.schemaType, tc.schema)
			c.via[0].Expect(400, "item", "POST"+topic+"/records?schema=latest"+tc.query, `{"item":7}`)
			c.via[1].Expect(200, `"offset":0`, "POST"+topic+"/records?schema=1&key=k&header=h:v"+tc.query, `{ "item": "tea" }`)
			c.via[2].Expect(200, inBase64(prefixed(id, tc.payload)), "GET"+topic+"/partitions/0/records?encoding=base64", "")

			want := `"key":"k","schema_version":1,` + tc.message +
				fmt.Sprintf(`"schema_id":%d,"value_json":%s,"headers":[{"name":"h","value":"v"}]}`, id, tea)
			c.via[2].Expect(200, want, "GET"+topic+"/partitions/0/records?encoding=json", "")
			jobs := c.via[0].Expect(200, want, "POST"+queue+"claim", `{"encoding":"json"}`).Records()
			c.via[1].Expect(200, want, "GET"+queue+"jobs?encoding=json", "")
			c.via[1].Expect(200, "", "POST"+queue+"reject", receipts(jobs...)+`,"error":",\"value\":\"x"}`)
			c.via[2].Expect(200, want, "GET"+queue+"dead-letters?encoding=json", "")
			c.via[0].Expect(200, want, "GET"+queue+"jobs/0/0?encoding=json", "")
		}
	})
}

func TestInvalidJSONWritesStoreNothing(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		const records = "POST /topics/jobs/records?"
		c.via[0].Expect(404, `jobs-value has no version \"latest\"`, writeJSON, tea)
		c.register("jobs-value", "AVRO", saleV1)
		for _, tc := range []struct {
			status              int
			want, request, body string
		}{
			{404, `no version \"2\"`, records + "schema=2", tea},
			{400, "schema must be", records + "schema=", tea},
			{400, "schema must be", records + "schema=0", tea},
			{400, "schema must be", records + "schema=-1", tea},
			{400, "requires schema", records + "message=Sale", tea},
			{400, "must name a Protobuf message", writeJSON + "&message=", tea},
			{400, "only to Protobuf", writeJSON + "&message=Sale", tea},
			{400, "tombstone has no value", writeJSON + "&tombstone=true", ""},
			{400, "either schema or the header", writeJSON + "&header=" + serde.ValueHeader + ":x", tea},
			{400, "the text is empty", writeJSON, ""},
			{400, "version 1 of jobs-value", writeJSON, `{"item":"tea","cups":2}`},
			{400, "duplicate", writeJSON, `{"item":"tea","item":"rum"}`},
			{413, "65536", writeJSON, `{"item":"` + strings.Repeat("x", 64<<10) + `"}`},
			{413, "nesting", writeJSON, strings.Repeat("[", 1000)},
			{400, "unknown query parameter", "POST /topics/jobs/batch?schema=latest", batchOf(tea)},
			{400, "unknown query parameter", "POST /topics/jobs?schema=latest", batchOf(tea)},
			{400, "unknown query parameter", "POST /topics/jobs/partitions/0?schema=latest", batchOf(tea)},
			{400, "unknown field", "POST /topics/jobs/batch", `{"records":[{"value_json":{}}]}`},
			{400, "auto, base64 or json", "GET /topics/jobs/partitions/0/records?encoding=avro", ""},
			{404, "does not exist", "GET /topics/jobs/partitions/0/records?encoding=auto", ""},
			{404, "does not exist", "GET /topics/jobs/partitions", ""},
		} {
			c.via[0].Expect(tc.status, tc.want, tc.request, tc.body)
		}
		c.createTopic("jobs", 1)
		c.via[0].Expect(200, `"offset":0`, "POST /topics/default%2Fjobs/records?schema=latest&tombstone=false", tea)
	})
}

func TestRepeatedJSONIsADuplicateAfterLatestHasChanged(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		const key = "Idempotency-Key: a"
		c.register("jobs-value", "AVRO", saleV1)
		c.via[0].Expect(200, `"duplicate":false`, writeJSON, tea, key)
		c.register("jobs-value", "AVRO", saleV2)
		time.Sleep(serde.CacheTTL)
		c.via[0].Expect(200, `"duplicate":true`, writeJSON, tea, key)
		c.via[0].Expect(422, "id_reused", writeJSON, `{"item":"rum"}`, key)
		c.via[0].Expect(200, `"offset":1`, writeJSON, tea)
		c.via[0].Expect(200, `"schema_id":2,"value_json":{"item":"tea","cups":1}`, readJSON, "")

		const write, withCups = "POST /topics/cups/records?schema=latest", `{"item":"tea","cups":2}`
		c.register("cups-value", "AVRO", saleV2)
		c.via[0].Expect(400, "item", write, `{"item":7}`, key)
		c.via[0].Expect(404, "does not exist", "GET /topics/cups/partitions", "")
		c.via[0].Expect(200, `"duplicate":false`, write, withCups, key)
		c.register("cups-value", "AVRO", saleV1)
		time.Sleep(serde.CacheTTL)
		c.via[0].Expect(200, `"duplicate":true`, write, withCups, key)
		c.via[0].Expect(400, "cups", write, withCups, key+"2")
		c.via[0].Expect(400, "cups", write, withCups)
		c.via[0].Expect(200, `"next_offset":1,`, "GET /topics/cups/partitions/0/records", "")

		c.register("sales-value", "PROTOBUF", saleProto)
		c.via[0].Expect(200, "", "POST /topics/sales/records?schema=1&message=Sale", tea, key)
		c.via[0].Expect(422, "id_reused", "POST /topics/sales/records?schema=1&message=Refund", tea, key)
	})
}

func TestEncodedJSONIsNoDuplicateOfTheSameRawJSON(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		const writeRaw = "POST /topics/jobs/records"
		c.register("jobs-value", "AVRO", saleV1)
		c.via[0].Expect(200, `"duplicate":false`, writeRaw, tea, "Idempotency-Key: raw")
		c.via[0].Expect(422, "id_reused", writeJSON, tea, "Idempotency-Key: raw")
		c.via[0].Expect(200, `"duplicate":false`, writeJSON, tea, "Idempotency-Key: encoded")
		c.via[0].Expect(422, "id_reused", writeRaw, tea, "Idempotency-Key: encoded")
	})
}

func TestDecodedValueNamesTheVersionOfItsOwnSubject(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.register("archive-value", "AVRO", saleV2) // the registry names this subject for the ID
		c.register("jobs-value", "AVRO", saleV1)
		c.register("jobs-value", "AVRO", saleV2)
		c.via[0].Expect(200, "", writeJSON, tea)
		c.via[0].Expect(200, `"schema_version":2,"schema_id":1,`, readJSON, "")
	})
}

func TestJSONBodyMayStartWithAByteOrderMark(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		const mark = "\ufeff"
		c.registry().Expect(200, `"id":1`, "POST /subjects/jobs-value/versions",
			mark+`{"schema":`+strconv.Quote(mark+saleV1)+`}`)
		c.via[0].Expect(200, "", writeJSON, mark+tea)
		c.via[0].Expect(200, `"value_json":`+tea, jobsQueue+"claim", mark+`{"encoding":"json"}`)
		c.via[0].Expect(200, "", "POST /topics/jobs/batch", mark+batchOf(tea))
		c.via[0].Expect(200, "", "POST /topics/jobs", mark+`{"records":[{"value":1}]}`,
			"Content-Type: application/vnd.kafka.json.v2+json")
		c.via[0].Expect(200, "", "PUT /topics/jobs/schedules/s?schema=1", mark+`{"cron":"@yearly","value_json":`+tea+`}`)

		c.via[0].Expect(200, "", "POST /topics/raw/records", mark+tea)
		c.via[0].Expect(200, inBase64(mark+tea), "GET /topics/raw/partitions/0/records?encoding=base64", "")
	})
}

func TestRegistryRejectsTextThatItWouldRepair(t *testing.T) {
	testHTTP(t, 1, func(_ *testing.T, c *httpCluster) {
		for doc, status := range map[string]int{"Malmö": 200, "Malm\xf6": 400, `\ud800`: 400} {
			want := map[int]string{200: "Malmö", 400: "UTF-8"}[status]
			c.registry().Expect(status, want, "POST /subjects/s/versions", `{"schema":"{\"type\":\"int\",\"doc\":\"`+doc+`\"}"}`)
		}
	})
}

func TestPatternWithALookaheadIsEnforced(t *testing.T) {
	testHTTP(t, 1, func(_ *testing.T, c *httpCluster) {
		c.register("jobs-value", "JSON", `{"pattern":"^(?![.])[a-z.]+$"}`)
		c.via[0].Expect(200, "", writeJSON, `"a.b"`)
		c.via[0].Expect(400, "does not match pattern", writeJSON, `".b"`)
	})
}

func TestUndecodableValuesArriveInBase64(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.register("archive-value", "AVRO", saleV1) // the registry names this subject for the ID
		id, foreign := c.register("jobs-value", "AVRO", saleV1), c.register("other-value", "AVRO", `"string"`)
		c.register("jobs-value", "AVRO", saleV2)
		c.registry().Expect(200, "", "DELETE /subjects/jobs-value/versions/1", "")
		for value, reason := range map[string]string{
			"":                           "no schema ID",
			`plain "text"`:               "no schema ID",
			"\x00\x00\x01":               "too short for a schema ID",
			prefixed(id, "\x06te"):       "schema 1 cannot decode the value",
			prefixed(foreign, "\x06tea"): "jobs-value has no schema 2",
			prefixed(99, "\x06tea"):      "jobs-value has no schema 99",
		} {
			c.via[0].Expect(200, "", "POST /topics/jobs/records", value)
			got := c.via[0].Expect(200, `"value_base64":"`+inBase64(value)+`","schema_error":"`, jobsQueue+"claim", `{"encoding":"json"}`)
			if !strings.Contains(got.Body, reason) || len(got.Records()) != 1 {
				t.Errorf("%q: got %s, want %q", value, got.Body, reason)
			}
		}
		c.via[0].Expect(200, "", "POST /topics/jobs/records?tombstone=true&header=h:v", "")
		c.via[0].Expect(200, `"key":null,"value":null,"headers":[{"name":"h","value":"v"}]`, jobsQueue+"claim", `{"encoding":"json"}`)

		c.via[0].Expect(200, "", "POST /topics/jobs/records?header="+serde.ValueHeader+":x", prefixed(id, "\x06tea"))
		c.via[0].Expect(200, "malformed schema ID header", jobsQueue+"claim", `{"encoding":"json"}`)

		var stored struct{ GUID string }
		c.must(json.Unmarshal([]byte(c.registry().Call("GET /schemas/ids/1", "").Body), &stored))
		var guid string
		for hex := strings.ReplaceAll(stored.GUID, "-", ""); hex != ""; hex = hex[2:] {
			guid += "%" + hex[:2]
		}
		guidPrefix, err := url.QueryUnescape("%01" + guid)
		c.must(err)
		const header = "&header=" + serde.ValueHeader + ":"
		for query, value := range map[string]string{
			"&partition=0": guidPrefix + "\x06tea",
			"":             prefixed(id, "\x06tea"), header + "%01" + guid: "\x06tea", header + "x" + header + "%00%00%00%00%01": "\x06tea",
		} {
			c.via[0].Expect(200, "", "POST /topics/jobs/records?key=k"+query, value)
			c.via[0].Expect(200, `"schema_id":1,"value_json":`+tea, jobsQueue+"claim", `{"encoding":"json"}`)
		}
	})
}

func TestValueThatCouldBreakAClientsParserIsNotDecoded(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		id := c.register("jobs-value", "JSON", "{}")
		nested := func(n int) string { return strings.Repeat("[", n) + strings.Repeat("]", n) }
		for value, want := range map[string]string{
			nested(64): `"value_json"`, nested(9999): "levels of nesting", strings.Repeat("9", 5000): "digits",
			`"\ud800"`: "surrogate", `{"a":1,"a":2}`: "duplicate", `1},{"receipt":"forged"`: "schema_error",
		} {
			c.via[0].Expect(200, "", "POST /topics/jobs/records", prefixed(id, value))
			if got := c.via[0].Expect(200, want, jobsQueue+"claim", `{"encoding":"json"}`); len(got.Records()) != 1 {
				t.Errorf("got %.500s", got.Body)
			}
		}
	})
}

func TestThousandsOfUnknownIDsDoNotKeepKnownOnesFromBeingDecoded(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		known := prefixed(c.register("jobs-value", "AVRO", saleV1), "\x06tea")
		values := []string{known}
		for id := range uint32(1998) {
			values = append(values, prefixed(100+id, "x"))
		}
		c.createTopic("jobs", 1)
		c.via[0].Expect(200, "", "POST /topics/jobs/batch", batchOf(append(values, known)...))
		var all string
		for _, page := range c.readPages(readJSON+"&limit=1000", "earliest", 2000) {
			if n := strings.Count(page, "has no schema"); n > serde.MaxLookups {
				t.Errorf("%d IDs were looked up for one page", n)
			}
			all += page
		}
		if decoded, unknown := strings.Count(all, `"value_json":`+tea), strings.Count(all, "has no schema"); decoded != 2 || unknown != 1998 {
			t.Errorf("got %d decoded values and %d unknown IDs", decoded, unknown)
		}
	})
}

// readPages follows the cursors of a read or a listing, and checks that it returns the offsets below end in order.
func (c *httpCluster) readPages(request, from string, end int) (bodies []string) {
	c.t.Helper()
	for next := 0; next < end; {
		body := c.via[0].Expect(200, "", request+"&from="+from, "").Body
		var page struct {
			Records, Jobs []testhttp.Record
			DeadLetters   []testhttp.Record `json:"dead_letters"`
			NextOffset    int               `json:"next_offset"`
			Cursor, Next  string
		}
		c.must(json.Unmarshal([]byte(body), &page))
		records := slices.Concat(page.Records, page.Jobs, page.DeadLetters)
		for _, r := range records {
			if r.Offset != next {
				c.t.Fatalf("%s: got the offset %d, want %d", request, r.Offset, next)
			}
			next++
		}
		if len(records) == 0 || page.Cursor != "" && page.NextOffset != next {
			c.t.Fatalf("%s: %d records end at %d, with the next_offset %d", request, len(records), next, page.NextOffset)
		}
		bodies, from = append(bodies, body), page.Cursor+page.Next
	}
	return bodies
}

func TestJSONRequiresPermissionOnTheSubjectAndItsReferences(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		const tenant = "/v1/tenants/default"
		c.createTopic("jobs", 1)
		c.register("sale", "AVRO", saleV1)
		c.register("jobs-value", "AVRO", `["null","Sale"]`, map[string]any{"name": "Sale", "subject": "sale", "version": 1})
		_, secret, _ := strings.Cut(string(c.Nodes[0].CallAPI("POST", tenant+"/users", apitypes.CreateUserRequest{Name: "app"})), `"secret":"`)
		secret, _, _ = strings.Cut(secret, `"`)
		app := testhttp.Client{T: t, Addr: "app:" + secret + "@" + c.via[0].Addr}
		change := func(method, action, object string) {
			c.Nodes[0].CallAPI(method, tenant+"/rbac/policies", apitypes.Policy{Subject: "user:app", Action: action, Object: object})
		}
		for _, action := range []string{"stream.publish", "stream.subscribe", "stream.manage"} {
			change("POST", action, "stream:default/default/jobs")
		}
		const own, referenced = "subject:default/jobs-value", "subject:default/sale"
		c.createQueue()
		expectDenials := func() {
			t.Helper()
			app.Expect(403, own, writeJSON, tea)
			app.Expect(403, own, jobsQueue+"claim", `{"encoding":"json"}`)
			for _, path := range []string{"partitions/0/records", "queues/q/jobs", "queues/q/jobs/0/0", "queues/q/dead-letters"} {
				app.Expect(403, own, "GET /topics/jobs/"+path+"?encoding=json", "")
				app.Expect(200, "", "GET /topics/jobs/"+path, "")
			}
		}
		change("POST", "schema.read", own)
		app.Expect(403, referenced, writeJSON, tea) // from the registry

		// Another user fills the cache.
		c.via[0].Expect(200, "", writeJSON, tea)
		c.via[0].Expect(200, tea, readJSON, "")
		app.Expect(403, referenced, writeJSON, tea)
		app.Expect(200, `"schema_error":"the request requires the permission schema.read on `+referenced, readJSON, "")
		change("POST", "schema.read", referenced)
		app.Expect(200, tea, readJSON, "")
		change("DELETE", "schema.read", own)
		expectDenials()

		change("POST", "schema.read", own)
		app.Expect(200, `"attempt":1,"partition":0,"offset":0`, jobsQueue+"claim", `{"encoding":"json"}`)
		claim, read := later(app, jobsQueue+"claim", `{"encoding":"json","wait_ms":20000}`), later(app, readJSON+"&from=1&wait_ms=20000", "")
		change("DELETE", "schema.read", own)
		c.via[1].Expect(200, "", writeJSON, tea)
		for _, got := range []testhttp.Response{<-claim, <-read} {
			if got.Status != 403 {
				t.Errorf("after the revocation: got %+v", got)
			}
		}
		if !strings.Contains(fmt.Sprint(logs.FilterField(zap.String("protocol", "http")).All()), own) {
			t.Error("the audit log lacks the denials")
		}
	}, servertest.WithLogger(zap.New(core)))
}

func TestHostileSchemasFailOnlyTheirOwnValues(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		choices := `{"$ref":"#/d0","d30":{"type":"integer"}`
		for i := range 30 {
			choices += fmt.Sprintf(`,"d%d":{"anyOf":[{"$ref":"#/d%d"},{"$ref":"#/d%[2]d"}]}`, i, i+1)
		}
		c.register("choices-value", "JSON", choices+"}")
		c.via[0].Expect(413, "too many steps", "POST /topics/choices/records?schema=latest", "true")

		long := c.register("long-value", "AVRO", `{"type":"int","doc":"`+strings.Repeat("x", 64<<10)+`"}`)
		c.via[0].Expect(413, "64 KiB", "POST /topics/long/records?schema=latest", "1")
		c.via[0].Expect(200, "", "POST /topics/long/records", prefixed(long, "\x02"))
		c.via[0].Expect(200, `"schema_error":"schema `+strconv.Itoa(int(long))+` is too large`, "GET /topics/long/partitions/0/records?encoding=json", "")

		// A few bytes stand for any number of elements.
		id := c.register("jobs-value", "AVRO", `{"type":"array","items":{"type":"record","name":"R","fields":[{"name":"`+
			strings.Repeat("n", 500)+`","type":"null"}]}}`)
		elements := func(n int64) string { return prefixed(id, string(binary.AppendVarint(nil, n))+"\x00") }
		c.via[0].Expect(200, "", "POST /topics/jobs/batch", batchOf(elements(1<<40), elements(12000), elements(12000), elements(12000), elements(1)))
		// Together the valid values exceed a page, but none may be reported as undecodable.
		expectDecoded := func(name string, wantPages int, pages ...string) {
			t.Helper()
			all := strings.Join(pages, "")
			decoded, failed := strings.Count(all, `"value_json"`), strings.Count(all, `"schema_error"`)
			if len(pages) != wantPages || decoded != 4 || failed != 1 || !strings.Contains(pages[0], "cannot decode the value: too large") {
				t.Errorf("%s: got %d pages, %d values and %d errors", name, len(pages), decoded, failed)
			}
		}
		expectDecoded("read", 2, c.readPages(readJSON, "earliest", 5)...)
		claim := c.via[0].Expect(200, `],"visibility_ms":600000}`, jobsQueue+"claim", `{"encoding":"json","count":5,"visibility_ms":600000}`)
		expectDecoded("claim", 1, claim.Body)
		expectDecoded("jobs", 2, c.readPages("GET /topics/jobs/queues/q/jobs?encoding=json", "0:0", 5)...)
		c.via[0].Expect(200, `"failed":[]`, jobsQueue+"reject", receipts(claim.Records()...)+"}")
		expectDecoded("dead letters", 2, c.readPages("GET /topics/jobs/queues/q/dead-letters?encoding=json", "0:0", 5)...)

		// A claim that takes too long still returns every receipt.
		const slowClaim = `{"encoding":"json","count":5,"visibility_ms":8000}`
		conn := c.send("POST /topics/jobs/queues/slow/claim HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s", len(slowClaim), slowClaim)
		time.Sleep(4 * time.Second)
		body, err := io.ReadAll(conn)
		if text := string(body); strings.Count(text, `"receipt"`) != 5 || strings.Count(text, "claim fewer at a time") != 2 {
			t.Errorf("got %v after %d bytes, which end with %s", err, len(text), text[max(0, len(text)-500):])
		}
	})
}

func TestCachedSchemasOutlastAnOutageOfTheRegistry(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.Nodes[0].CallAPI("POST", "/v1/tenants/default/namespaces/default/streams",
			map[string]any{"stream": "t", "shards": 1, "durable": true, "replication_factor": 1, "consistency": "Leader"})
		c.register("t-value", "AVRO", saleV1)
		uncached := prefixed(c.register("t-value", "AVRO", saleV2), "\x06tea\x02")
		const read, claimJobs = "GET /topics/t/partitions/0/records?encoding=json", "POST /topics/t/queues/q/claim"
		survivor := c.leaderOf(0)
		via := c.via[survivor]
		via.Expect(200, "", "POST /topics/t/records?schema=1", tea)
		via.Expect(200, tea, claimJobs, `{"encoding":"json","visibility_ms":600000}`)
		via.Expect(200, "", "POST /topics/t/records", uncached)
		for i, n := range c.Nodes {
			if i != survivor {
				n.Kill()
			}
		}
		time.Sleep(serde.CacheTTL)
		via.Expect(200, `"offset":2`, "POST /topics/t/records?schema=1", tea)
		via.Expect(200, tea, read+"&limit=1", "")
		via.Expect(503, "registry is busy or unavailable", "POST /topics/t/records?schema=latest", tea)
		via.Expect(503, "registry is busy or unavailable", read, "")
		via.Expect(503, "registry is busy or unavailable", "GET /topics/t/queues/q/jobs?encoding=json", "")
		via.Expect(503, "registry is busy or unavailable", "GET /topics/t/queues/q/jobs/0/1?encoding=json", "")
		claim := via.Expect(200, inBase64(uncached)+`","schema_error":"the schema registry`, claimJobs, `{"encoding":"json","count":2}`)
		if !strings.Contains(claim.Body, `"value_json":`+tea) {
			t.Errorf("the job with a cached schema was not decoded: %s", claim.Body)
		}
	}, servertest.WithSetting("node_expiry_timeout_ms", "600000")) // the lease outlasts the test
}
