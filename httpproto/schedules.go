package httpproto

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

// givenSchedule is the body of a request that sets a schedule.
type givenSchedule struct {
	Key        *string
	At         *string
	EveryMs    *int64 `json:"every_ms"`
	Cron       string
	TimeZone   string `json:"time_zone"`
	Value      *string
	ValueBytes []byte          `json:"value_base64"`
	ValueJSON  json.RawMessage `json:"value_json"`
	Headers    json.RawMessage
}

func (g *givenSchedule) definition(name string) (*schedule.Definition, error) {
	d := &schedule.Definition{Name: name, Timing: schedule.Timing{Cron: g.Cron, TimeZone: g.TimeZone}}
	if g.Key != nil {
		if d.Key = *g.Key; d.Key == "" {
			return nil, invalidf("key must not be empty: omit it to use the schedule's name")
		}
	}
	if g.At != nil {
		at, err := time.Parse(time.RFC3339, *g.At)
		if err != nil {
			return nil, invalidf("at must be a time in RFC 3339, with its offset from UTC, such as 2028-01-05T09:00:00Z")
		}
		d.Timing.HasAt, d.Timing.AtMs = true, at.Add(time.Millisecond-1).UnixMilli() // rounding down would tick early
	}
	if g.EveryMs != nil {
		d.Timing.EveryMs = *g.EveryMs
	}
	var valueErr, headersErr error
	d.Value, valueErr = eitherEncoding("value", g.Value, g.ValueBytes)
	d.Headers, headersErr = parseHeaders(g.Headers, func() error { return nil }) // the body is small
	return d, cmp.Or(checkRange("every_ms", g.EveryMs, schedule.MinEveryMs, schedule.MaxEveryMs), valueErr, headersErr)
}

// runOnSchedules opens the topic in the path, and runs op on the leader of its partition 0.
func (c *call) runOnSchedules(op operation) (result, error) {
	if _, err := c.openTopic(&op); err != nil {
		return result{}, err
	}
	return c.run(0, op)
}

func putSchedule(c *call) (response, error) {
	if _, err := c.authorizeWrite(); err != nil {
		return response{}, err
	}
	var given givenSchedule
	if err := c.decode(&given); err != nil {
		return response{}, err
	}
	d, err := given.definition(c.r.PathValue("name"))
	if err == nil {
		err = d.CheckVersion(c.s.opts.Broker.Image()) // an older leader could not decode the request
	}
	if err != nil {
		return response{}, err
	}
	op := operation{Kind: opPutSchedule, Schedule: d}
	op.Namespace, op.Name = ids.ParseStreamName(c.r.PathValue("topic"))
	if err := c.encodeTick(&op, d, given.ValueJSON); err != nil {
		return response{}, err
	}
	if c.s.opts.Broker.Image().Topic(c.client.Tenant, op.Namespace, op.Name) == nil {
		err = d.Validate(c.s.opts.ClusterNow().UnixMilli()) // an invalid request must not leave a topic behind
	}
	if err := cmp.Or(c.reauthorize(&op), err); err != nil { // reading the body may have taken long
		return response{}, err
	}
	res, err := c.runOnSchedules(op)
	if err != nil {
		return response{}, err
	}
	c.auditSchedule("schedule_set", d.Name)
	return scheduleResponse(res)
}

func (c *call) auditSchedule(action, name string) {
	c.s.opts.Audit.PossiblyChanged(actorOf(c.client), action, "schedule:"+c.r.PathValue("topic")+"/"+name)
}

func getSchedule(c *call) (response, error) {
	name := c.r.PathValue("name")
	res, err := c.runOnSchedules(operation{Kind: opGetSchedule, Schedule: &schedule.Definition{Name: name}})
	if err != nil {
		return response{}, err
	}
	return scheduleResponse(res)
}

func scheduleResponse(res result) (response, error) {
	if len(res.Records) == 0 {
		return response{}, &apiError{
			HTTP:    errcode.HTTP{Status: http.StatusNotFound, Code: "not_found"},
			message: errcode.ClientMessage(schedule.ErrNotFound),
		}
	}
	return response{status: http.StatusOK, body: append(res.Records[0], '\n')}, nil
}

func deleteSchedule(c *call) (response, error) {
	name := c.r.PathValue("name")
	res, err := c.runOnSchedules(operation{Kind: opDeleteSchedule, Schedule: &schedule.Definition{Name: name}})
	if err != nil {
		return response{}, err
	}
	if res.Existed {
		c.auditSchedule("schedule_delete", name)
	}
	// A repeated request succeeds, but a mistyped name must not look like a cancellation.
	return jsonResponse(http.StatusOK, map[string]bool{"deleted": res.Existed}), nil
}

// controlSchedule returns the handler of an action.
func controlSchedule(action schedule.Action) func(*call) (response, error) {
	return func(c *call) (response, error) {
		name := c.r.PathValue("name")
		op := operation{Kind: opControlSchedule, Schedule: &schedule.Definition{Name: name}, ScheduleAction: action}
		if _, err := c.openTopic(&op); err != nil {
			return response{}, err
		}
		if err := action.Check(c.s.opts.Broker.Image()); err != nil { // an older leader could not decode the request
			return response{}, err
		}
		res, err := c.run(0, op)
		if len(res.Records) > 0 || err != nil && c.errorOf(err).HTTP == errcode.HTTPOutcomeUnknown {
			c.auditSchedule("schedule_"+string(action), name)
		}
		if err != nil {
			return response{}, err
		}
		return scheduleResponse(res)
	}
}

func encodeControlled(action schedule.Action, out schedule.Controlled) []byte {
	if action == schedule.Run {
		return fmt.Appendf(appendTime([]byte("{"), "tick", out.TickMs), `"partition":%d,"offset":%d}`,
			out.Partition, out.Offset)
	}
	return fmt.Appendf(appendTick([]byte("{"), "next_tick", out.TickMs), `"paused":%t}`, action == schedule.Pause)
}

func listSchedules(c *call) (response, error) {
	limit, err := c.number("limit", 1, schedule.MaxListed, defaultReadRecords)
	if err := cmp.Or(err, c.chargeQuota(metadata.ConsumerByteRate, 0), c.Reserve(schedule.MaxListedBytes)); err != nil {
		return response{}, err
	}
	res, err := c.runOnSchedules(operation{
		Kind: opListSchedules, Schedule: &schedule.Definition{Name: c.query.Get("from")}, Limit: int(limit),
		MaxBytes: schedule.MaxListedBytes,
	})
	if err != nil {
		return response{}, err
	}
	next := []byte(`"next":null`)
	if res.NextSchedule != "" {
		next = appendText(nil, "next", res.NextSchedule)
	}
	return c.recordsResponse("schedules", res.Records, "%s", next), nil
}

// onSchedules runs an operation on the schedules of t. The result is empty if a named one does not exist.
func (s *Server) onSchedules(ctx context.Context, req *request, t *metadata.Topic) (res result, err error) {
	op, schedules := &req.Operation, s.opts.Queues.Schedules()
	d, list := cmp.Or(op.Schedule, new(schedule.Definition)), make([]schedule.Info, 1)
	switch op.Kind {
	case opPutSchedule:
		user := (&broker.Caller{Principal: req.Principal}).UserName()
		author := schedule.Author{Principal: req.Principal, User: user, Access: op.AuthorAccess}
		list[0], err = schedules.Put(ctx, t, d, author)
	case opGetSchedule:
		list[0], err = schedules.Get(ctx, t, d.Name)
	case opListSchedules:
		list, res.NextSchedule, err = schedules.List(ctx, t, d.Name, op.Limit)
	case opControlSchedule:
		var out schedule.Controlled
		out, err = schedules.Control(ctx, t, d.Name, op.ScheduleAction, req.Principal)
		list, res.Records = nil, [][]byte{encodeControlled(op.ScheduleAction, out)}
	default:
		res.Existed, err = schedules.Delete(ctx, t, d.Name)
		return res, err
	}
	switch {
	case errors.Is(err, schedule.ErrNotFound):
		return result{}, nil
	case err != nil:
		return result{}, err
	}
	for i := range list {
		res.Records = append(res.Records, encodeSchedule(&list[i]))
	}
	return res, nil
}

func encodeSchedule(info *schedule.Info) []byte {
	d, timing := &info.Definition, &info.Definition.Timing
	out := append(appendText([]byte("{"), "name", d.Name), ',')
	if d.Key != "" {
		out = append(appendText(out, "key", d.Key), ',')
	}
	if timing.HasAt {
		out = appendTime(out, "at", timing.AtMs)
	}
	if timing.EveryMs != 0 {
		out = fmt.Appendf(out, `"every_ms":%d,`, timing.EveryMs)
	}
	if timing.Cron != "" {
		out = append(appendText(append(appendText(out, "cron", timing.Cron), ','), "time_zone", timing.TimeZone), ',')
	}
	out = append(autoEncoding.appendField(out, "value", d.Value), ',')
	out = append(autoEncoding.appendHeaders(out, d.Headers), ',')
	out = appendTick(appendTick(out, "next_tick", info.NextMs), "last_tick", info.LastMs)
	if len(info.UpcomingMs) > 0 {
		var times []string
		for _, ms := range info.UpcomingMs {
			times = append(times, formatTime(ms))
		}
		out = fmt.Appendf(out, `"upcoming":["%s"],`, strings.Join(times, `","`))
	}
	out = fmt.Appendf(out, `"partition":%d,"paused":%t,`, info.Partition, info.Paused)
	if info.LastOffset != ids.NoOffset {
		out = fmt.Appendf(out, `"last_offset":%d,`, info.LastOffset)
	}
	if info.Author != "" {
		out = append(appendText(out, "author", info.Author), ',')
	}
	if info.Problem != "" {
		out = append(appendText(out, "problem", info.Problem), ',')
	}
	return fmt.Appendf(out, `"skipped":%d}`, info.Skipped)
}

// appendTick is like appendTime, with null for 0.
func appendTick(dst []byte, name string, unixMs int64) []byte {
	if unixMs == 0 {
		return fmt.Appendf(dst, `"%s":null,`, name)
	}
	return appendTime(dst, name, unixMs)
}

func formatTime(unixMs int64) string { return time.UnixMilli(unixMs).UTC().Format(time.RFC3339Nano) }

// appendTime appends a field and a comma.
func appendTime(dst []byte, name string, unixMs int64) []byte {
	return fmt.Appendf(dst, `"%s":"%s",`, name, formatTime(unixMs))
}
