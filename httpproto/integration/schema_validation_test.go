package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/schemas/serde"
)

func TestWriteWithAnInvalidSchemaIDStoresNothing(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		valid := prefixed(c.register("t-value", "AVRO", saleV1), "\x06tea")
		foreign := prefixed(c.register("other-value", "AVRO", `"string"`), "\x06tea")
		c.createTopicWith("t", 2, "confluent.value.schema.validation", "true")
		// batch has the values in the given partitions. Its field is that of /batch, or of Confluent's format.
		batch := func(field string, partitions int, values ...string) string {
			var records []string
			for i, v := range values {
				records = append(records, fmt.Sprintf(`{"partition":%d,%q:%q}`, i%partitions, field, inBase64(v)))
			}
			return `{"records":[` + strings.Join(records, ",") + `]}`
		}
		const key = "Idempotency-Key: k"
		large := valid + strings.Repeat("x", 600_000)
		many := slices.Repeat([]string{valid}, broker.MaxIDsPerPublication)
		writes := []struct {
			request string
			index   int
			body    func(last string) string
			headers []string
		}{
			{"POST /topics/t/records", 0, func(v string) string { return v }, nil},
			{"POST /topics/t/records", 0, func(v string) string { return v }, []string{key}},
			{writeBatch, 1, func(v string) string { return batch("value_base64", 1, valid, v) }, nil},
			{writeBatch, 1, func(v string) string { return batch("value_base64", 1, valid, v) }, []string{key + "1"}},
			{writeBatch, 2, func(v string) string { return batch("value_base64", 2, valid, valid, v) }, nil},
			{writeBatch, 2, func(v string) string { return batch("value_base64", 1, large, large, v) }, nil},
			{writeBatch, len(many), func(v string) string { return batch("value_base64", 1, append(many, v)...) }, []string{key + "2"}},
			{"POST /topics/t", 1, func(v string) string { return batch("value", 2, valid, v) }, []string{confluentBinary}},
			{"POST /topics/t/partitions/1", 1, func(v string) string { return batch("value", 1, valid, v) }, []string{confluentBinary}},
		}
		for i, w := range writes {
			for j, value := range []string{"tea", "\x00\x00", foreign} {
				got := c.via[(i+j)%3].Expect(400, fmt.Sprintf(`"record %d: the value`, w.index), w.request, w.body(value), w.headers...)
				if !strings.Contains(got.Body, "t-value") {
					t.Errorf("write %d: the error lacks the subject: %s", i, got.Body)
				}
			}
		}
		c.via[0].Expect(400, "no schema ID", "POST /topics/t", `{"records":[{"value":{"item":"tea"}}]}`, confluentJSON)
		c.via[0].Expect(400, "malformed", "POST /topics/t/records?header="+serde.ValueHeader+":x", valid)
		c.via[0].Expect(400, "record 1: the value has a malformed", writeBatch,
			`{"records":[{"partition":0,"value":null},{"partition":1,"value":"","headers":[{"name":"`+serde.ValueHeader+`","value":"x"}]}]}`)
		c.expectRecords(0)

		for i, w := range writes {
			c.via[i%3].Expect(200, "", w.request, w.body(valid), w.headers...)
		}
		c.via[1].Expect(200, "", "POST /topics/t/records?schema=latest", tea)
		c.via[2].Expect(200, "", "POST /topics/t/records?tombstone=true", "")
	})
}

func TestOnlyTheNewRecordsOfABatchAreValidated(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		valid := prefixed(c.register("t-value", "AVRO", saleV1), "\x06tea")
		c.createTopic("t", 2)
		record := func(id string, partition int, value string) string {
			return fmt.Sprintf(`{"id":%q,"partition":%d,"value_base64":%q}`, id, partition, inBase64(value))
		}
		batch := func(records ...string) string { return `{"records":[` + strings.Join(records, ",") + `]}` }
		old0, old1 := record("a", 0, "old"), record("b", 1, strings.Repeat("old", 1000))
		c.via[0].Expect(200, "", writeBatch, batch(old0, old1))
		c.setConfig("confluent.value.schema.validation", "true")
		c.setConfig("max.message.bytes", "1000")
		for i, via := range c.via {
			if got := via.Expect(200, "", writeBatch, batch(old0, old1)); strings.Count(got.Body, `"duplicate":true`) != 2 {
				t.Errorf("got %s", got.Body)
			}
			fresh := record(fmt.Sprint("new", i), 0, valid)
			via.Expect(400, "record 1: the value has no schema ID", writeBatch, batch(old0, record("c", 0, "bad")))
			via.Expect(400, "record 3: the value has no schema ID", writeBatch, batch(old0, old1, fresh, record("c", 1, "bad")))
			via.Expect(200, `"duplicate":false`, writeBatch, batch(old0, fresh))
			via.Expect(400, "record 1: the value has no schema ID", writeBatch, batch(fresh, record("c", 0, "bad")))
		}
		c.expectRecords(5)
	})
}
