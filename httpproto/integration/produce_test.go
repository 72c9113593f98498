package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/internal/testutil"
)

func (c *httpCluster) createTopicWith(name string, partitions int32, setting, value string) {
	_, err := kadm.NewClient(c.kafka()).CreateTopic(c.t.Context(), partitions, -1, map[string]*string{setting: &value}, name)
	c.must(err)
}

func TestBatchKeepsHeadersAndDelaysOrStoresNothing(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopicWith("jobs", 2, "retention.ms", "3600000")
		c.createTopicWith("compacted", 2, "cleanup.policy", "compact")
		const batch, first = "POST /topics/jobs/batch", `{"records":[{"partition":0,"key":"k","value":null},`
		via := c.via[0]
		via.Expect(400, "/batch", "POST /topics/jobs", first+`{"delay_ms":1}]}`, confluentJSON)
		via.Expect(400, "/batch", "POST /topics/jobs", first+`{"headers":[{"name":"h"}]}]}`, confluentJSON)
		via.Expect(415, "POST /topics/TOPIC", "POST /topics/jobs/records", first+`{}]}`, confluentJSON)
		via.Expect(400, "retention.ms", batch, first+`{"partition":1,"delay_ms":7200000,"value":null}]}`)
		via.Expect(400, "only one", batch, first+`{"value":"","value_base64":""}]}`)
		via.Expect(400, "unknown field", batch, first+`{"delay":1}]}`)
		via.Expect(400, "requires a key", "POST /topics/compacted/batch", first+`{"partition":1,"value":null}]}`)

		const record = `"key":"","value_base64":"/w==","headers":[{"name":"h","value":null}]`
		via.Expect(200, `{"offsets":[{"partition":0,"offset":0,"timestamp_ms":`, batch,
			`{"records":[{"partition":0,`+record+`},{"value":"later","delay_ms":9000}]}`)
		via.Expect(200, record, jobsQueue+"claim", `{"count":2}`)
		via.Expect(200, `"value":"later"`, jobsQueue+"claim", `{"wait_ms":20000}`)
	})
}

func TestBatchOverTheQuotaIsStoredWholeAndBecomesDebt(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopicWith("t", 1, "max.message.bytes", "50000")
		c.Nodes[0].CallAPI("PATCH", "/v1/tenants/default/quota", map[string]any{"publish_bytes_per_second": 2048})
		time.Sleep(time.Second)
		body := `{"records":[` + strings.Repeat(`{"value":"line"},`, 11_999) + `{"value":null}]}`
		c.via[0].Expect(200, `"offset":11999`, "POST /topics/t", body, confluentJSON)
		for _, via := range c.via {
			via.Expect(429, "quota_exceeded", "POST /topics/t/batch", body)
		}
		c.via[0].Expect(200, `"end_offset":12000`, "GET /topics/t/partitions/0/records?from=latest", "")
	})
}

func TestHTTPWritesObeyMinInSyncReplicas(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopicWith("t", 3, "min.insync.replicas", "3")
		const body = `{"records":[{"partition":0,"value":null},{"partition":1,"value":null},{"partition":2,"value":null}]}`
		c.via[0].Expect(200, "", "POST /topics/t/batch", body)
		c.Nodes[2].Kill()
		if got := c.via[0].Call("POST /topics/t/records", ""); got.Status < 500 {
			t.Errorf("before the failure was detected: got %+v", got)
		}
		time.Sleep(time.Minute)
		c.via[0].Expect(503, "min.insync.replicas", "POST /topics/t/records", "")
		c.via[1].Expect(503, "min.insync.replicas", "POST /topics/t/batch", body)
		c.via[1].Expect(503, "min.insync.replicas", "POST /topics/t", body, confluentJSON)
	})
}

func TestWriteToAMissingPartitionCreatesNoTopic(t *testing.T) {
	testHTTP(t, 1, func(_ *testing.T, c *httpCluster) {
		via := c.via[0]
		via.Expect(404, "only the partitions", "POST /topics/new/records?partition=99", "")
		via.Expect(404, "only the partitions", "POST /topics/new/batch", `{"records":[{"value":null},{"partition":99,"value":null}]}`)
		via.Expect(404, "only the partitions", "POST /topics/new/partitions/-1", `{"records":[{}]}`, confluentJSON)
		via.Expect(400, "a number", "POST /topics/new/partitions/x", `{"records":[{}]}`, confluentJSON)
		via.Expect(404, "does not exist", "GET /topics/new/partitions", "")
		via.Expect(200, `"offset":0`, "POST /topics/new/records?partition=0", "")
	})
}
