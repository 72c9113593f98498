package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

const schedulesOfT = "/topics/t/schedules"

type listedSchedule struct {
	Name, Problem string
	NextTick      time.Time `json:"next_tick"`
	Skipped       int
}

func (c *httpCluster) schedule(name string) (s listedSchedule) {
	c.t.Helper()
	c.must(json.Unmarshal([]byte(c.via[0].Expect(200, "", "GET "+schedulesOfT+"/"+name, "").Body), &s))
	return s
}

// ticks returns the due times of the ticks in t by schedule, and fails the test if one was early or repeated.
func (c *httpCluster) ticks() map[string][]time.Time {
	c.t.Helper()
	all := map[string][]time.Time{}
	for p := range strings.Count(c.via[0].Expect(200, "", "GET /topics/t/partitions", "").Body, "end_offset") {
		c.addTicks(all, p) // growth moves a key only to a later partition
	}
	return all
}

func (c *httpCluster) addTicks(all map[string][]time.Time, partition int) {
	c.t.Helper()
	for from := "earliest"; ; {
		var page struct {
			Records []struct {
				Key         string
				TimestampMs int64 `json:"timestamp_ms"`
				Headers     []struct{ Value string }
			}
			NextOffset int `json:"next_offset"`
		}
		c.must(json.Unmarshal([]byte(c.via[0].Expect(200, "", fmt.Sprintf("GET /topics/t/partitions/%d/records?limit=1000&from=%s", partition, from), "").Body), &page))
		if len(page.Records) == 0 {
			return
		}
		for _, r := range page.Records {
			dueMs, err := strconv.ParseInt(r.Headers[len(r.Headers)-1].Value, 10, 64)
			c.must(err)
			earlier := all[r.Key]
			if r.TimestampMs < dueMs || len(earlier) > 0 && earlier[len(earlier)-1].UnixMilli() >= dueMs {
				c.t.Fatalf("the tick of %s for %d was written at %d, after those for %v", r.Key, dueMs, r.TimestampMs, earlier)
			}
			all[r.Key] = append(earlier, time.UnixMilli(dueMs))
		}
		from = fmt.Sprint(page.NextOffset)
	}
}

func TestSchedulesAreServedThroughAnyNode(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		at := time.Now().Add(time.Minute).Truncate(time.Second).UTC()
		names := []string{`a/b "c"`, "b", "é"}
		for i, via := range c.via {
			path := schedulesOfT + "/" + url.PathEscape(names[i])
			body := fmt.Sprintf(`{"at":"%s","value_base64":"/w==","headers":[{"name":"null"},{"name":"h","value":""}]}`,
				at.Add(time.Microsecond).Format(time.RFC3339Nano))
			rounded := at.Add(time.Millisecond).Format(time.RFC3339Nano)
			set := via.Expect(200, fmt.Sprintf(`"at":"%s","value_base64":"/w==","headers":[{"name":"null","value":null},`+
				`{"name":"h","value":""}],"next_tick":"%[1]s","last_tick":null,`, rounded), "PUT "+path, body)
			c.via[(i+1)%3].Expect(200, set.Body, "GET "+path, "")
		}
		for i, via := range c.via {
			next := "null"
			if i < 2 {
				next = `"` + names[i+1] + `"`
			}
			via.Expect(200, `}],"next":`+next, "GET "+schedulesOfT+"?limit=1&from="+url.QueryEscape(names[i]), "")
		}
		for i, via := range c.via {
			via.Expect(200, fmt.Sprint(`{"deleted":`, i == 0), "DELETE "+schedulesOfT+"/b", "")
			via.Expect(404, "no such schedule", "GET "+schedulesOfT+"/b", "")
		}
		time.Sleep(time.Minute + time.Second)
		jobs := c.via[1].Expect(200, `{"name":"felix-tick","value":"`+fmt.Sprint(at.UnixMilli()+1), "POST /topics/t/queues/q/claim",
			`{"count":5}`).Records()
		if len(jobs) != 2 {
			t.Errorf("got the jobs %+v, want two", jobs)
		}
		c.via[2].Expect(200, `"next_tick":null,"last_tick":"`, "GET "+schedulesOfT+"/é", "")
	})
}

func TestInvalidScheduleNamesItsFieldAndCreatesNoTopic(t *testing.T) {
	testHTTP(t, 1, func(_ *testing.T, c *httpCluster) {
		via := c.via[0]
		for body, want := range map[string]string{
			``:                                                    "needs at, every_ms or cron",
			`{"cron":"61 * * * *"}`:                               "cron",
			`{"cron":"0 0 30 2 *"}`:                               "never matches",
			`{"cron":"@daily","time_zone":"Mars"}`:                "time_zone",
			`{"every_ms":999}`:                                    "every_ms must",
			`{"every_ms":0,"cron":"@daily"}`:                      "every_ms must",
			`{"every_ms":"1s"}`:                                   ".every_ms",
			`{"at":"2028-01-05 09:00"}`:                           "at must be a time",
			`{"at":"1990-01-05T09:00:00Z"}`:                       "more than a day ago",
			`{"every_ms":1000,"paused":true}`:                     `unknown field \"paused\"`,
			`{"every_ms":1000,"key":""}`:                          "key must not be empty",
			`{"cron":"*-5 * * * *"}`:                              "invalid minute",
			`{"every_ms":1000,"value":"a","value_base64":"YQ=="}`: "only one of value",
			`{"every_ms":1000,"headers":[{"name":"felix-deliver-at"}]}`: "headers must not",
		} {
			via.Expect(400, want, "PUT "+schedulesOfT+"/a", body)
		}
		via.Expect(413, "16384", "PUT "+schedulesOfT+"/a", `{"every_ms":1000,"value":"`+strings.Repeat("v", 16<<10+1)+`"}`)
		via.Expect(404, "does not exist", "GET "+schedulesOfT, "")
		via.Expect(404, "does not exist", "DELETE "+schedulesOfT+"/a", "")

		c.createTopic("t", 1)
		via.Expect(200, `{"schedules":[],"next":null}`, "GET "+schedulesOfT, "")
		via.Expect(200, `"deleted":false`, "DELETE "+schedulesOfT+"/a", "")
		c.Nodes[0].CallAPI("POST", "/v1/tenants/default/namespaces/default/streams",
			map[string]any{"stream": "memory", "shards": 1, "durable": false})
		via.Expect(400, "only in memory", "PUT /topics/memory/schedules/a", `{"every_ms":1000}`)
		via.Expect(400, "felixctl schedule set", "POST /topics/t/records?delay_ms=31536000000", "")
	})
}

func TestTicksAreNeitherLostNorRepeatedAcrossRestartsKillsAndMoves(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 1)
		admin, start := kadm.NewClient(c.kafka()), time.Now().Add(time.Second).Truncate(time.Second)
		const count, interval = 20, 2 * time.Second // spread, so that some tick is always about to be written
		for i := range count {
			at := start.Add(time.Duration(i) * interval / count).Format(time.RFC3339Nano)
			c.via[i%3].Expect(200, "", fmt.Sprint("PUT ", schedulesOfT, "/", i), `{"every_ms":2000,"at":"`+at+`"}`)
		}
		check := func(after string, maxSkipped int) {
			t.Helper()
			time.Sleep(10 * time.Second) // no client is connected, so the leader must load the schedules by itself
			ticks := c.ticks()
			for i := range count {
				s, got := c.schedule(fmt.Sprint(i)), ticks[fmt.Sprint(i)]
				last := got[len(got)-1]
				if times := int(last.Sub(start)/interval) + 1; len(got)+s.Skipped != times || s.Skipped > maxSkipped || time.Since(last) > 2*interval {
					t.Fatalf("after %s: %+v has %d ticks for %d times, the last at %v", after, s, len(got), times, last)
				}
			}
		}
		for _, n := range c.Nodes {
			n.Restart()
			time.Sleep(15 * time.Second)
		}
		check("a rolling restart", 0)

		listed, err := admin.ListBrokers(t.Context())
		c.must(err)
		for _, brokers := range [][]int32{listed.NodeIDs()[:1], listed.NodeIDs()[1:2], listed.NodeIDs()} {
			_, err := admin.AlterPartitionAssignments(t.Context(), kadm.AlterPartitionAssignmentsReq{"t": {0: brokers}})
			c.must(err)
			time.Sleep(20 * time.Second)
		}
		_, err = admin.UpdatePartitions(t.Context(), 4, "t")
		c.must(err)
		check("moves and added partitions", 0)

		leader := c.Nodes[c.leaderOf(0)]
		leader.Kill()
		time.Sleep(30 * time.Second)
		leader.Restart()
		check("a kill", 5)
		other := c.Nodes[(c.leaderOf(0)+1)%3]
		other.Kill() // it receives ticks, but has no schedule
		time.Sleep(30 * time.Second)
		other.Restart()
		check("a kill of another leader", 25)

		for _, n := range c.Nodes {
			n.Kill()
		}
		time.Sleep(time.Minute)
		c.Start()
		time.Sleep(20 * time.Second)
		check("an outage", 70)
	})
}

func TestScheduleOutlivesItsTicks(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopicWith("t", 1, "retention.ms", "1000")
		c.via[0].Expect(200, "", "PUT "+schedulesOfT+"/a", `{"every_ms":60000}`)
		time.Sleep(61 * time.Second)
		deleted, err := kadm.NewClient(c.kafka()).DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: -1}}})
		c.must(errors.Join(err, deleted.Error()))
		c.Nodes[0].Restart()
		time.Sleep(time.Second)
		c.expectRecords(1)
		time.Sleep(time.Minute)
		c.expectRecords(2)

		c.deleteTopic("t")
		c.createTopic("t", 1)
		c.via[0].Expect(200, `"schedules":[]`, "GET "+schedulesOfT, "")
	})
}

func TestTickOverTheQuotaStaysDueAndShowsInStatusAndMetrics(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		via, node := c.via[0], c.Nodes[0]
		status := func() string { return string(node.CallAPI("GET", "/v1/placement/replication?limit=1", nil)) }
		metrics := testhttp.Client{T: t, Addr: node.Addrs().Metrics}
		via.Expect(200, "", "PUT "+schedulesOfT+"/a", `{"every_ms":10000,"value":"`+strings.Repeat("v", 16_000)+`"}`)
		setQuota := func(rate int) {
			node.CallAPI("PATCH", "/v1/tenants/default/quota", map[string]any{"publish_bytes_per_second": rate})
		}
		setQuota(10)
		time.Sleep(time.Minute)
		const warning = "1 schedule on t of tenant default cannot write"
		if s := c.schedule("a"); !strings.Contains(s.Problem, "quota") || time.Since(s.NextTick) < 30*time.Second || !strings.Contains(status(), warning) {
			t.Errorf("got %+v and the status %s", s, status())
		}
		metrics.Expect(200, "\nfelix_schedules_failing 1\n", "GET /metrics", "")

		setQuota(1 << 30)
		time.Sleep(5 * time.Second)
		s := c.schedule("a")
		if s.Problem != "" || s.Skipped+len(c.ticks()["a"]) != 6 || strings.Contains(status(), warning) {
			t.Errorf("got %+v, the ticks %v and the status %s", s, c.ticks(), status())
		}
		metrics.Expect(200, "\nfelix_schedules_failing 0\n", "GET /metrics", "")
		metrics.Expect(200, fmt.Sprint("\nfelix_schedule_ticks_skipped_total ", s.Skipped, "\n"), "GET /metrics", "")
	})
}

func TestScheduleObeysTheTopicsSchemaValidation(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		via := c.via[0]
		const valid, invalid = `{"every_ms":10000,"value_base64":"AAAAAAEA"}`, `{"every_ms":10000,"value":"tea"}`
		via.Expect(200, "", "PUT "+schedulesOfT+"/earlier", invalid)
		c.setConfig("confluent.value.schema.validation", "true")
		via.Expect(400, "t-value", "PUT "+schedulesOfT+"/a", valid)
		registry := testhttp.Client{T: t, Addr: c.Nodes[0].Addrs().SchemaRegistry}
		registry.Expect(200, `"id":1`, "POST /subjects/t-value/versions", `{"schema":"\"string\""}`, "Content-Type: application/json")
		via.Expect(400, "has no schema ID", "PUT "+schedulesOfT+"/a", invalid)
		via.Expect(200, "", "PUT "+schedulesOfT+"/a", valid)
		time.Sleep(25 * time.Second)
		ticks, problem := c.ticks(), c.schedule("earlier").Problem
		if len(ticks["a"]) != 2 || len(ticks["earlier"]) != 0 || !strings.HasPrefix(problem, "the value has no schema ID") {
			t.Errorf("got the ticks %v and the problem %q", ticks, problem)
		}
	})
}

func TestScheduleEncodesItsValueWithTheTopicsSchema(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		const put, sale = "PUT /topics/jobs/schedules/a", `"value_json":` + tea
		body := func(fields string) string { return `{"every_ms":10000,` + fields + `}` }
		via := c.via[0]
		via.Expect(404, "register it", put+"?schema=latest", body(sale))
		c.register("jobs-value", "AVRO", saleV1)
		via.Expect(400, "value_json", put, body(sale))
		via.Expect(400, "value_json", put+"?schema=latest", body(`"cron":""`))
		via.Expect(400, "value_json", put+"?schema=latest", body(sale+`,"value":""`))
		via.Expect(400, "item", put+"?schema=latest", body(`"value_json":{"item":7}`))
		via.Expect(404, "does not exist", "GET /topics/jobs/partitions", "")
		via.Expect(200, "", put+"?schema=latest", body(sale))
		via.Expect(200, `"schema_id":1,`+sale, readJSON+"&wait_ms=20000", "")
	})
}
