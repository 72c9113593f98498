package felixproto

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

// memoryPerSchedule estimates the response memory for one schedule, without its value and headers. It covers the
// service's list, the message and its encoding, with the longest name and the text of a problem.
const memoryPerSchedule = 2 << 10

var errZeroInterval = invalidRequest(fmt.Sprintf("every_ms must be at least %d (one second)", schedule.MinEveryMs))

// handleScheduleRequest responds to a request about schedules. All but a run are safe to repeat.
func (st *stream) handleScheduleRequest(ctx context.Context, m wire.ScheduleRequest) {
	action, changes := broker.StreamSubscribe, false
	switch m.(type) {
	case *wire.ScheduleSet, *wire.ScheduleDelete, *wire.ScheduleControl:
		action, changes = broker.StreamPublish, true
	}
	topic, shard, err := st.sess.openShard(action, &m.Scope().StreamScope, 0)
	if err != nil {
		st.respond(nil, err)
		return
	}
	st.respondLarge(func(memory *budget.Reservation) (wire.Message, error) {
		if err := st.reserveResponseMemory(memory, scheduleResponseMemory(m)); err != nil {
			return nil, err
		}
		// A change waits for a tick in flight, which may wait for replicas for any length of time.
		limited, cancel := context.WithTimeout(ctx, st.c.s.opts.AckTimeout)
		defer cancel()
		response, err := st.sess.runScheduleRequest(limited, topic, m)
		if err = st.c.s.opts.Router.AwaitRedirect(ctx, shard.ID(), err); err != nil && changes {
			return st.errorResponse(err), nil // respond would report a failed write as not applied
		}
		return response, err
	})
}

// scheduleResponseMemory estimates the memory for the response to m.
func scheduleResponseMemory(m wire.ScheduleRequest) int64 {
	const largestRecord = schedule.MaxRecordBytes + schedule.MaxHeaders*memoryPerObject
	count, recordBytes := 1, 0
	switch m := m.(type) {
	case *wire.ScheduleSet:
		record := wire.Record{Value: m.Value, Headers: m.Headers}
		recordBytes = min(record.Size()+len(m.Headers)*memoryPerObject, largestRecord)
	case *wire.ScheduleGet:
		recordBytes = largestRecord
	case *wire.ScheduleList:
		count = schedulePageSize(m)
		// The limit of a page counts fewer bytes for a header than the message and its encoding need.
		recordBytes = min(count*largestRecord, 2*schedule.MaxListedBytes)
	}
	return int64(count)*memoryPerSchedule + int64(recordBytes)*memoryPerPayloadByte
}

func schedulePageSize(m *wire.ScheduleList) int {
	return int(min(cmp.Or(m.Limit, schedule.MaxListed), schedule.MaxListed))
}

// runScheduleRequest runs an authorized request. The response may be sent only if the error is nil.
func (sess *session) runScheduleRequest(
	ctx context.Context, t *metadata.Topic, m wire.ScheduleRequest,
) (_ wire.Message, err error) {
	schedules, list := sess.c.s.opts.Queues.Schedules(), make([]schedule.Info, 1)
	page := &wire.SchedulePage{RequestID: m.Scope().RequestID}
	switch m := m.(type) {
	case *wire.ScheduleSet:
		list[0], err = sess.setSchedule(ctx, t, m)
	case *wire.ScheduleGet:
		if list[0], err = schedules.Get(ctx, t, m.Name); errors.Is(err, schedule.ErrNotFound) {
			return page, nil // a client would take not_found for an unknown stream, and retry
		}
	case *wire.ScheduleList:
		list, page.Next, err = schedules.List(ctx, t, m.From, schedulePageSize(m))
	case *wire.ScheduleControl:
		return sess.controlSchedule(ctx, t, m)
	case *wire.ScheduleDelete:
		existed, err := schedules.Delete(ctx, t, m.Name)
		if existed && err == nil {
			sess.auditSchedule(t, m, m.Name)
		}
		return &wire.ScheduleDeleted{RequestID: m.RequestID, Existed: existed}, err
	}
	page.Schedules = make([]wire.ScheduleInfo, len(list))
	for i := range list {
		page.Schedules[i] = scheduleInfo(&list[i])
	}
	return page, err
}

func (sess *session) setSchedule(ctx context.Context, t *metadata.Topic, m *wire.ScheduleSet) (schedule.Info, error) {
	if m.EveryMillis == wire.Some(int64(0)) { // the service would take it for a missing field, and tick once
		return schedule.Info{}, errZeroInterval
	}
	d := &schedule.Definition{Name: m.Name, Key: m.Key, Value: m.Value, Timing: schedule.Timing{
		HasAt: m.AtMillis.Set, AtMs: m.AtMillis.Value, EveryMs: m.EveryMillis.Value, Cron: m.Cron, TimeZone: m.TimeZone,
	}}
	// One header too many is enough for the service to reject the request.
	for _, h := range m.Headers[:min(len(m.Headers), schedule.MaxHeaders+1)] {
		d.Headers = append(d.Headers, recordbatch.RecordHeader{Key: []byte(h.Key), Value: h.Value})
	}
	opts := &sess.c.s.opts
	info, err := opts.Queues.Schedules().Put(ctx, t, d, schedule.Author{
		Principal: sess.identity.Principal, User: sess.caller.Owner().User,
		Access: access.ScheduleAuthor(opts.Broker.Image(), sess.identity, t.Namespace, t.Name),
	})
	if err == nil {
		sess.auditSchedule(t, m, m.Name)
	}
	return info, err
}

func (sess *session) controlSchedule(
	ctx context.Context, t *metadata.Topic, m *wire.ScheduleControl,
) (wire.Message, error) {
	opts := &sess.c.s.opts
	out, err := opts.Queues.Schedules().Control(ctx, t, m.Name, schedule.Action(m.Action), sess.identity.Principal)
	if errors.Is(err, schedule.ErrNotFound) {
		return &wire.ScheduleControlled{RequestID: m.RequestID}, nil
	}
	if err == nil || errcode.Of(err) == errcode.Unacknowledged {
		opts.Audit.PossiblyChanged(sess.actor(), "schedule_"+m.Action, "schedule:"+t.FullName()+"/"+m.Name)
	}
	return &wire.ScheduleControlled{
		Existed: true, TickMillis: uint64(out.TickMs), Shard: uint32(out.Partition), Offset: uint64(out.Offset),
		RequestID: m.RequestID,
	}, err
}

func (st *stream) handleScheduleTopics(ctx context.Context, m *wire.ScheduleTopics) {
	st.respondLarge(func(memory *budget.Reservation) (wire.Message, error) {
		if err := st.reserveResponseMemory(memory, schedule.MaxListed*memoryPerSchedule); err != nil {
			return nil, err
		}
		caller := st.sess.caller
		topics, next := st.c.s.opts.Queues.ScheduledTopics(ctx, caller.Tenant, m.From, func(t *metadata.Topic) bool {
			return caller.Allowed(broker.StreamSubscribe, t.Namespace, t.Name)
		})
		page := &wire.ScheduleTopicPage{Next: next, RequestID: m.RequestID}
		for _, t := range topics {
			page.Streams = append(page.Streams, wire.ScheduledStream{Namespace: t.Namespace, Stream: t.Name})
		}
		return page, nil
	})
}

func (sess *session) auditSchedule(t *metadata.Topic, m wire.ScheduleRequest, name string) {
	sess.c.s.opts.Audit.PossiblyChanged(sess.actor(), wire.TypeOf(m), "schedule:"+t.FullName()+"/"+name)
}

func scheduleInfo(info *schedule.Info) wire.ScheduleInfo {
	d, timing := &info.Definition, &info.Definition.Timing
	out := wire.ScheduleInfo{
		Name: d.Name, Key: d.Key, Cron: timing.Cron, TimeZone: timing.TimeZone, Value: d.Value,
		AtMillis:    wire.Opt[int64]{Value: timing.AtMs, Set: timing.HasAt},
		EveryMillis: wire.Opt[int64]{Value: timing.EveryMs, Set: timing.EveryMs != 0},
		NextMillis:  uint64(info.NextMs), LastMillis: uint64(info.LastMs), Skipped: uint64(info.Skipped),
		Author: info.Author, Problem: info.Problem, Shard: uint32(info.Partition), Paused: info.Paused,
	}
	for _, ms := range info.UpcomingMs {
		out.UpcomingMillis = append(out.UpcomingMillis, uint64(ms))
	}
	if info.LastOffset != ids.NoOffset {
		out.LastOffset = wire.Some(uint64(info.LastOffset))
	}
	for _, h := range d.Headers {
		out.Headers = append(out.Headers, wire.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	return out
}
