package integration

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

// Each change meets a running job, one that waits for it, a delayed one, a record ID and a schedule.
func TestChangeOfAConfigOrASettingKeepsEachPromise(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, change := range []string{
		"compression.type=zstd", "message.timestamp.type=LogAppendTime", "message.timestamp.after.max.ms=0",
		"message.timestamp.before.max.ms=0", "segment.bytes=1048576", "segment.ms=1000", "index.interval.bytes=1",
		"flush.messages=1", "max.message.bytes=500", "retention.ms=86400000", "felix.id.window.ms=86400000",
		"felix.retention.jobs.bytes=0", "felix.consistency=leader", "min.insync.replicas=1",
		"errors.deadletterqueue.group.enable=true",
		"max_attempts=1", "max_in_flight=2", "visibility_ms=1", "backoff_ms=1", "order=key",
	} {
		t.Run(change, func(t *testing.T) {
			testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
				const queue, settings = "POST /topics/t/queues/q/", "/v1/tenants/default/namespaces/default/streams/t/queue-groups/q/settings"
				via := c.via[0]
				claim := func(want string) string {
					t.Helper()
					jobs := via.Expect(200, "", queue+"claim", `{"count":9,"visibility_ms":3600000}`).Records()
					var values []string
					for _, j := range jobs {
						values = append(values, *j.Value)
					}
					if got := strings.Join(values, " "); got != want {
						t.Fatalf("claimed %q, want %q", got, want)
					}
					return receipts(jobs...) + "}"
				}
				c.createTopic("t", 1)
				c.Nodes[0].CallAPI("PATCH", settings, map[string]any{"order": "key"})
				via.Expect(200, isNew, writeOne+"?key=a", "running", withID("a"))
				via.Expect(200, "", writeOne+"?key=a", "next")
				via.Expect(200, "", writeOne+"?key=b&delay_ms=600000", "delayed")
				via.Expect(200, "", "PUT "+schedulesOfT+"/s", `{"cron":"20 * * * *","value":"tick"}`)
				running := claim("running")

				name, value, _ := strings.Cut(change, "=")
				if n, err := strconv.Atoi(value); strings.Contains(name, ".") {
					c.setConfig(name, value)
				} else if err == nil {
					c.Nodes[0].CallAPI("PATCH", settings, map[string]any{name: n})
				} else {
					c.Nodes[0].CallAPI("PATCH", settings, map[string]any{name: value})
				}
				c.Nodes[0].Kill()
				c.Nodes[0].Restart()
				time.Sleep(5 * time.Minute)
				via.Expect(200, isRepeat, writeOne+"?key=a", "running", withID("a"))
				claim("")
				via.Expect(200, `"failed":[]`, queue+"ack", running)
				for _, value := range []string{"next", "delayed", "tick", ""} {
					if done := claim(value); value != "" {
						via.Expect(200, `"failed":[]`, queue+"ack", done)
						time.Sleep(10 * time.Minute)
					}
				}
			})
		})
	}
}
