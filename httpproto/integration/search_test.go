package integration

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

// search follows a search through all its pages, and returns the keys of the matches and the undecoded count.
func (c *httpCluster) search(list, filter, more string) string {
	c.t.Helper()
	var keys []string
	undecoded := 0
	for from, i := "0:0", 0; from != ""; i++ {
		var page struct {
			Jobs        []struct{ Key string }
			DeadLetters []struct{ Key string } `json:"dead_letters"`
			Next        string
			Undecoded   int
		}
		request := fmt.Sprintf("GET /topics/t/queues/q/%s?limit=2&from=%s&filter=%s%s", list, from, url.QueryEscape(filter), more)
		c.must(json.Unmarshal([]byte(c.via[i%len(c.via)].Expect(200, "", request, "").Body), &page))
		for _, j := range append(page.Jobs, page.DeadLetters...) {
			keys = append(keys, j.Key)
		}
		from, undecoded = page.Next, undecoded+page.Undecoded
	}
	return fmt.Sprint(keys, undecoded)
}

func TestJobsAreFoundByKeyIDValueAndError(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		via := c.via[0]
		for i, key := range []string{"done", "dead", "retried", "claimed", "ready"} {
			via.Expect(200, "", "POST /topics/t/records?partition=0&key="+key, fmt.Sprintf(`{"n":%d}`, i), "Idempotency-Key: id-"+key)
		}
		via.Expect(200, "", "POST /topics/t/records?partition=0&key=delayed&delay_ms=3600000", `{"n":5}`)
		via.Expect(200, "", "POST /topics/t/records?partition=0&key=text", "not JSON")
		jobs := via.Expect(200, "", "POST /topics/t/queues/q/claim", `{"count":4,"visibility_ms":3600000}`).Records()
		traceback := "Traceback" + strings.Repeat(" at", 2000) + " KeyError: card"
		via.Expect(200, "", "POST /topics/t/queues/q/ack", fmt.Sprintf(`{"receipts":[%q]}`, jobs[0].Receipt))
		via.Expect(200, "", "POST /topics/t/queues/q/reject", fmt.Sprintf(`{"receipts":[%q],"error":%q}`, jobs[1].Receipt, traceback))
		via.Expect(200, "", "POST /topics/t/queues/q/nack",
			fmt.Sprintf(`{"receipts":[%q],"error":"no card","delay_ms":%d}`, jobs[2].Receipt, time.Hour.Milliseconds()))

		for _, want := range [][4]string{
			{"jobs", `key = "ready" or key = "done"`, "", "[ready] 0"},
			{"jobs", `id = "id-claimed"`, "", "[claimed] 0"},
			{"jobs", `value.n >= 0`, "", "[dead retried claimed ready delayed] 1"},
			{"jobs", `value.n >= 0`, "&state=waiting", "[retried delayed] 0"},
			{"jobs", `error contains "card"`, "", "[dead retried] 0"},
			{"jobs", `error = null and value contains "JSON"`, "", "[text] 0"},
			{"dead-letters", `error contains "Traceback" and error contains "KeyError"`, "", "[dead] 0"},
			{"dead-letters", `key = "retried"`, "", "[] 0"},
		} {
			if got := c.search(want[0], want[1], want[2]); got != want[3] {
				t.Errorf("%q: got %s", want, got)
			}
		}
		via.Expect(200, `"reason":"rejected","attempts":1,"failed_at_ms":9`, "GET /topics/t/queues/q/dead-letters?filter=value.n%3D1", "")
		via.Expect(400, "at position 6", "GET /topics/t/queues/q/jobs?filter=key+%3D", "")
	})
}
