package integration

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

func TestScheduleIsPausedResumedAndRunThroughAnyNode(t *testing.T) {
	testHTTP(t, 3, func(_ *testing.T, c *httpCluster) {
		const path = schedulesOfT + "/sweep"
		c.via[0].Expect(200, `"key":"c17"`, "PUT "+path, `{"every_ms":60000,"key":"c17","value":"secret"}`)
		var job struct{ Partition int }
		c.must(json.Unmarshal([]byte(c.via[0].Expect(200, "", "POST /topics/t/records?key=c17", "").Body), &job))
		for i, via := range c.via {
			via.Expect(200, `"paused":true}`, "POST "+path+"/pause", "")
			via.Expect(200, `"paused":true`, "PUT "+path, `{"every_ms":60000,"key":"c17"}`)
			time.Sleep(2 * time.Minute)
			via.Expect(200, fmt.Sprintf(`"partition":%d,"offset":%d}`, job.Partition, 1+i), "POST "+path+"/run", "")
			via.Expect(200, `"paused":false}`, "POST "+path+"/resume", "")
			via.Expect(404, "no such schedule", "POST "+schedulesOfT+"/typo/run", "")
		}
		time.Sleep(time.Minute)
		c.via[1].Expect(200, `{"name":"felix-schedule","value":"sweep"}`,
			fmt.Sprintf("GET /topics/t/partitions/%d/records?from=4", job.Partition), "")
		c.via[1].Expect(200, `"upcoming":["`, "GET "+path, "")
		c.via[2].Expect(404, "", "POST /topics/missing/schedules/sweep/pause", "")
	})
}

func TestSchedulesOfAllTopicsAreListedInPages(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		want := []string{"a/x", "a/y/z", "a/é", "a-b/x", "u/a"}
		for _, name := range want {
			topic, name, _ := strings.Cut(name, "/")
			c.via[0].Expect(200, "", "PUT /topics/"+topic+"/schedules/"+url.PathEscape(name), `{"cron":"@yearly"}`)
		}
		c.via[0].Expect(200, "", "POST /topics/b/records", "")
		for limit := 1; limit <= 6; limit++ {
			var got []string
			for from, more := "", true; more; more = from != "" {
				var page struct {
					Schedules []struct{ Topic, Name string }
					Next      string
				}
				request := fmt.Sprintf("GET /schedules?limit=%d&from=%s", limit, url.QueryEscape(from))
				c.must(json.Unmarshal([]byte(c.via[limit%3].Expect(200, `"unavailable":[]`, request, "").Body), &page))
				for _, s := range page.Schedules {
					got = append(got, s.Topic+"/"+s.Name)
				}
				from = page.Next
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("limit %d: got %q, want %q", limit, got, want)
			}
		}
	})
}
