package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/felixproto/wire"
)

// ErrNoSchedule means that a stream exists, but has no schedule of the given name. It also matches ErrNotFound.
var ErrNoSchedule error = &Error{Code: CodeNotFound, Class: ClassFatal, Message: "the stream has no such schedule"}

const (
	tickHeader = "felix-tick"
	// maxScheduleRecordBytes limits the value and headers of a schedule.
	maxScheduleRecordBytes = 16 << 10
	// maxScheduleCalls limits the schedule requests in flight on one connection. Each occupies a stream, and further ones
	// would compete with the client's other calls for streams or sockets.
	maxScheduleCalls = 128
)

// Schedule writes a record, called a tick, to a durable stream: once at At, at the interval Every, or
// whenever Cron matches. A tick is written at least once, and a repeat has the same key and due time; see Job.Tick.
type Schedule struct {
	// Name identifies the schedule within its stream. It has 1 to 255 bytes of UTF-8, without control characters.
	Name string
	// Key is the key of the ticks, and chooses their shard. It has up to 255 bytes of UTF-8. Default: Name. If it
	// differs from Name, the ticks have that in the header "felix-schedule". A schedule that was created before metadata
	// version 4 has no Key until it is given one, and writes to shard 0.
	Key string
	// At is the time of a single tick, which may be up to a day ago. With Every, it is the time from which the interval
	// counts. It is rounded up to a millisecond.
	At time.Time
	// Every is an interval of at least a second, and is rounded up to a millisecond. Without At, it counts from the call
	// that first sets it.
	Every time.Duration
	// Cron is an expression with five fields: minute, hour, day of the month, month and day of the week. It cannot be
	// combined with At or Every.
	Cron string
	// TimeZone is the IANA name of the zone that Cron refers to, such as "Europe/Berlin". Default: UTC.
	TimeZone string
	// Value and Headers are those of each tick, and have at most 16 KiB together. A nil Value is written as an empty one.
	Value   []byte
	Headers []Header
}

// ScheduleInfo is a schedule with its progress. Its strings come from other clients, and may need escaping.
type ScheduleInfo struct {
	Schedule
	Stream Stream
	// Shard receives the ticks.
	Shard uint32
	// Paused is set by PauseSchedule.
	Paused bool
	// Next is the due time of the next tick. It is zero once a single tick is written, and can be past during a pause.
	Next time.Time
	// Upcoming has up to three times from Next on. It is empty in a list, and during a pause.
	Upcoming []time.Time
	// Last is the due time of the latest tick, or zero.
	Last time.Time
	// LastOffset is the offset of that tick. It is NoOffset if the current timing has had no tick in Shard.
	LastOffset int64
	// Skipped counts the times that got no tick of their own, as during an outage.
	Skipped int64
	// Author is the principal that set the schedule last. It is empty if a mirror has copied the schedule.
	Author string
	// Problem says why the schedule cannot write, and names a remedy. It is normally empty.
	Problem string
}

// SetSchedule creates or replaces a schedule, and returns once that is committed. No tick of the previous definition
// follows. If the timing is unchanged, so is the next tick, so a program can set its schedules each time it starts.
// That does not end a pause.
//
// It requires the permission to publish, and the schedule pauses if the caller loses that. It is safe for concurrent
// use, and concurrent calls share commits. It retries until ctx is done or Config.RequestTimeout has passed.
//
// Errors include ErrInvalidRequest, which names the field, ErrTooLarge, and ErrLimitExceeded if the stream has 100,000
// schedules. After ErrOutcomeUnknown, call it again.
func (c *Client) SetSchedule(ctx context.Context, s Stream, schedule Schedule) (ScheduleInfo, error) {
	definition, err := schedule.encode()
	if err != nil {
		return ScheduleInfo{}, err
	}
	page, err := scheduleRequest[*wire.SchedulePage](ctx, c, s, &wire.ScheduleSet{Schedule: definition})
	switch {
	case err != nil:
		return ScheduleInfo{}, err
	case len(page.Schedules) != 1:
		return ScheduleInfo{}, fmt.Errorf("%w: the response has %d schedules", ErrProtocol, len(page.Schedules))
	case schedule.Key != "" && page.Schedules[0].Key != schedule.Key:
		return ScheduleInfo{}, &Error{
			Code: CodeUnsupported, Class: ClassFatal,
			Message: "the server has set the schedule without its key: upgrade the server, and set the schedule again",
		}
	}
	return newScheduleInfo(s, &page.Schedules[0]), nil
}

// Schedule returns one schedule, or ErrNoSchedule. It requires the permission to subscribe.
func (c *Client) Schedule(ctx context.Context, s Stream, name string) (ScheduleInfo, error) {
	if !utf8.ValidString(name) {
		return ScheduleInfo{}, errScheduleName
	}
	page, err := scheduleRequest[*wire.SchedulePage](ctx, c, s, &wire.ScheduleGet{Name: name})
	switch {
	case err != nil:
		return ScheduleInfo{}, err
	case len(page.Schedules) == 0:
		return ScheduleInfo{}, ErrNoSchedule
	}
	return newScheduleInfo(s, &page.Schedules[0]), nil
}

// SchedulesOptions configures Client.Schedules.
type SchedulesOptions struct {
	// From is the lowest name to list.
	From string
	// Limit is the page size. Default and maximum: 1,000.
	Limit int
}

// Schedules returns a page of a stream's schedules, sorted by the bytes of their names. next is the From of the
// following page, or empty after the last. A page has at most about 512 KiB, so a short one can have a successor.
// It requires the permission to subscribe.
func (c *Client) Schedules(ctx context.Context, s Stream, o SchedulesOptions) (_ []ScheduleInfo, next string, _ error) {
	if !utf8.ValidString(o.From) {
		return nil, "", errScheduleName
	}
	page, err := scheduleRequest[*wire.SchedulePage](ctx, c, s,
		&wire.ScheduleList{From: o.From, Limit: uint32(min(max(o.Limit, 0), math.MaxInt32))})
	if err != nil {
		return nil, "", err
	}
	list := make([]ScheduleInfo, len(page.Schedules))
	for i := range list {
		list[i] = newScheduleInfo(s, &page.Schedules[i])
	}
	return list, page.Next, nil
}

// DeleteSchedule deletes a schedule, but not the ticks that it has written. No tick follows the call. It requires the
// permission to publish, and retries like SetSchedule.
//
// existed is false if there was no such schedule, even if an attempt of the same call deleted it and lost its response.
func (c *Client) DeleteSchedule(ctx context.Context, s Stream, name string) (existed bool, _ error) {
	if !utf8.ValidString(name) {
		return false, errScheduleName
	}
	deleted, err := scheduleRequest[*wire.ScheduleDeleted](ctx, c, s, &wire.ScheduleDelete{Name: name})
	if err != nil {
		return false, err
	}
	return deleted.Existed, nil
}

// Tick returns the due time of a job that a schedule has written, from its header "felix-tick". ok is false if it has
// no such time. That time and the schedule's name identify a tick; see Schedule.Key.
func (j Job) Tick() (due time.Time, ok bool) { return tickTime(j.Headers) }

// Tick is like Job.Tick.
func (e Event) Tick() (due time.Time, ok bool) { return tickTime(e.Headers) }

func tickTime(headers []Header) (time.Time, bool) {
	for _, h := range slices.Backward(headers) {
		if h.Key != tickHeader {
			continue
		}
		ms, err := strconv.ParseInt(string(h.Value), 10, 64)
		if err != nil {
			break
		}
		return time.UnixMilli(ms), true
	}
	return time.Time{}, false
}

// errScheduleName rejects a name that JSON would change, so that it would refer to another schedule.
var errScheduleName = errNotUTF8("the name of a schedule")

// encode rejects what the encoding would hide from the server, which checks everything else.
func (s *Schedule) encode() (wire.Schedule, error) {
	invalid := func(message string) (wire.Schedule, error) {
		return wire.Schedule{}, &Error{Code: CodeInvalidRequest, Class: ClassFatal, Message: message}
	}
	out := wire.Schedule{Name: s.Name, Key: s.Key, Cron: s.Cron, TimeZone: s.TimeZone, Value: s.Value, Headers: s.Headers}
	size := len(s.Value)
	for _, h := range s.Headers {
		if !utf8.ValidString(h.Key) {
			return out, errNotUTF8("the key of a schedule's header")
		}
		size += len(h.Key) + len(h.Value)
	}
	switch {
	case !utf8.ValidString(s.Name):
		return out, errScheduleName
	case !utf8.ValidString(s.Key):
		return out, errNotUTF8("the key of a schedule")
	case size > maxScheduleRecordBytes:
		return out, fmt.Errorf("%w: the value and headers of a schedule have %d bytes, but the limit is %d",
			ErrTooLarge, size, maxScheduleRecordBytes)
	case s.Every != 0 && s.Every < time.Second:
		return invalid(fmt.Sprintf("Every must be at least one second, but is %v", s.Every))
	case !s.At.IsZero() && (s.At.Unix() < 0 || s.At.Year() > 9999):
		return invalid("At must be in the years 1970 to 9999")
	}
	if !s.At.IsZero() {
		out.AtMillis = wire.Some(s.At.Add(time.Millisecond - 1).UnixMilli()) // rounding down would tick early
	}
	if s.Every != 0 {
		out.EveryMillis = wire.Some(int64(millisRoundedUp(s.Every)))
	}
	return out, nil
}

func newScheduleInfo(stream Stream, s *wire.ScheduleInfo) ScheduleInfo {
	info := ScheduleInfo{
		Name: s.Name, Every: time.Duration(s.EveryMillis.Value) * time.Millisecond, Cron: s.Cron, TimeZone: s.TimeZone,
		Value: s.Value, Headers: s.Headers, LastOffset: optionalOffset(s.LastOffset), Skipped: clampInt64(s.Skipped),
		Author: s.Author, Problem: s.Problem, Key: s.Key, Stream: stream.withDefaults(), Shard: s.Shard, Paused: s.Paused,
	}
	for _, ms := range s.UpcomingMillis {
		info.Upcoming = append(info.Upcoming, time.UnixMilli(clampInt64(ms)))
	}
	if s.AtMillis.Set {
		info.At = time.UnixMilli(s.AtMillis.Value)
	}
	if s.NextMillis != 0 {
		info.Next = time.UnixMilli(clampInt64(s.NextMillis))
	}
	if s.LastMillis != 0 {
		info.Last = time.UnixMilli(clampInt64(s.LastMillis))
	}
	return info
}

// scheduleRequest fills in the scope of m, and sends it to the leader of shard 0. It retries even if the outcome is
// unknown, because a repeated change has no further effect. A run has one.
func scheduleRequest[A wire.Message](ctx context.Context, c *Client, s Stream, m wire.ScheduleRequest) (a A, _ error) {
	s = s.withDefaults()
	*m.Scope() = wire.ScheduleScope{StreamScope: c.scope(s), RequestID: c.requestID()}
	ctx, cancel := c.requestContext(ctx)
	defer cancel()
	access, uncertain := c.requestAccess(s, m), false
	control, isControl := m.(*wire.ScheduleControl)
	isRun := isControl && control.Action == actionRun
	err := c.retry(ctx, !isRun, func() (err error) {
		// As a request that is not idempotent, a change fails with ErrOutcomeUnknown if its response is lost.
		a, err = expect[A](c.requestOnce(ctx, s, 0, access.permission != permissionPublish, m))
		uncertain = uncertain || errors.Is(err, ErrOutcomeUnknown)
		if Retryable(err) || errors.Is(err, ErrOutcomeUnknown) {
			c.invalidateRoute(s)
		}
		return err
	})
	if err = access.explain(err); err != nil && uncertain && !errors.Is(err, ErrOutcomeUnknown) {
		err = &outcomeUnknownError{err} // the last attempt was rejected, but an earlier one may have succeeded
	}
	return a, err
}

// roundTripSchedule sends m on a pooled stream, once fewer than maxScheduleCalls requests are in flight.
func (cn *conn) roundTripSchedule(ctx context.Context, m wire.ScheduleRequest) (wire.Message, error) {
	select {
	case cn.scheduleCalls <- struct{}{}:
	case <-ctx.Done():
		return nil, &notSentError{context.Cause(ctx)}
	}
	defer func() { <-cn.scheduleCalls }()
	return cn.streams.roundTrip(ctx, cn, m)
}
