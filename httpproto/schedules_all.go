package httpproto

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

// allSchedulesTime is how long a page of all schedules keeps taking further topics.
const allSchedulesTime = time.Second

// listAllSchedules lists the schedules of every topic that the client may read. Its cursor has the form TOPIC/NAME.
func listAllSchedules(c *call) (response, error) {
	limit, err := c.number("limit", 1, schedule.MaxListed, defaultReadRecords)
	if err := cmp.Or(err, c.chargeQuota(metadata.ConsumerByteRate, 0), c.Reserve(2*schedule.MaxListedBytes)); err != nil {
		return response{}, err
	}
	fromTopic, fromName, _ := strings.Cut(c.query.Get("from"), "/")
	topics, next := c.s.opts.Queues.ScheduledTopics(c.ctx, c.client.Tenant, fromTopic, func(t *metadata.Topic) bool {
		return c.client.Grants.AllowedTopic(auth.KafkaRead, t.Namespace, t.Name)
	})
	var objects [][]byte
	var failures []string
	bytes, started := 0, time.Now()
	for _, t := range topics {
		name := t.FullName()
		if name != fromTopic {
			fromName = ""
		}
		if len(objects) >= int(limit) || bytes >= schedule.MaxListedBytes || time.Since(started) > allSchedulesTime {
			next = name + "/" + fromName
			break
		}
		res, err := c.run(0, operation{
			Kind: opListSchedules, Namespace: t.Namespace, Name: t.Name, Topic: t.ID, MaxBytes: schedule.MaxListedBytes,
			Schedule: &schedule.Definition{Name: fromName}, Limit: int(limit) - len(objects),
		})
		start := append(appendText([]byte("{"), "topic", name), ',')
		if err != nil { // one topic must not hide the others
			failures = append(failures, string(appendText(start, "message", errcode.ClientMessage(err)))+"}")
			continue
		}
		for _, object := range res.Records {
			objects, bytes = append(objects, slices.Concat(start, object[1:])), bytes+len(object)
		}
		if res.NextSchedule != "" {
			next = name + "/" + res.NextSchedule
			break
		}
	}
	nextField := []byte(`"next":null`)
	if next != "" {
		nextField = appendText(nil, "next", next)
	}
	return c.recordsResponse("schedules", objects, `%s,"unavailable":[%s]`, nextField, strings.Join(failures, ",")), nil
}
