package client

import (
	"context"
	"fmt"
	"iter"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
)

const actionRun = "run"

// PauseSchedule stops the ticks of a schedule until ResumeSchedule. No tick follows the call, and SetSchedule does not
// end the pause. It requires the permission to publish, retries like SetSchedule, and fails with ErrNoSchedule.
func (c *Client) PauseSchedule(ctx context.Context, s Stream, name string) error {
	_, err := c.controlSchedule(ctx, s, name, "pause")
	return err
}

// ResumeSchedule ends a pause, and returns the time of the next tick, which is zero if the schedule is done. The times
// that were missed are skipped, except that a single tick is written at once. It is otherwise like PauseSchedule.
func (c *Client) ResumeSchedule(ctx context.Context, s Stream, name string) (next time.Time, _ error) {
	a, err := c.controlSchedule(ctx, s, name, "resume")
	if err != nil || a.TickMillis == 0 {
		return time.Time{}, err
	}
	return time.UnixMilli(clampInt64(a.TickMillis)), nil
}

// ExtraTick is a tick that RunSchedule has written.
type ExtraTick struct {
	Shard  uint32
	Offset int64
	Due    time.Time // see Job.Tick
}

// RunSchedule writes an additional tick now, even if the schedule is paused or done. It does not change the next tick.
// It requires the permission to publish, and fails with ErrNoSchedule. Each call writes a tick, so it does not retry
// after ErrOutcomeUnknown.
func (c *Client) RunSchedule(ctx context.Context, s Stream, name string) (ExtraTick, error) {
	a, err := c.controlSchedule(ctx, s, name, actionRun)
	if err != nil {
		return ExtraTick{}, err
	}
	return ExtraTick{Shard: a.Shard, Offset: clampInt64(a.Offset), Due: time.UnixMilli(clampInt64(a.TickMillis))}, nil
}

func (c *Client) controlSchedule(ctx context.Context, s Stream, name, action string) (*wire.ScheduleControlled, error) {
	if !utf8.ValidString(name) {
		return nil, errScheduleName
	}
	a, err := scheduleRequest[*wire.ScheduleControlled](ctx, c, s, &wire.ScheduleControl{Name: name, Action: action})
	if err == nil && !a.Existed {
		err = ErrNoSchedule
	}
	return a, err
}

// AllSchedulesOptions configures Client.AllSchedules.
type AllSchedulesOptions struct {
	// Stream and Name are where the list starts. The zero values select its beginning.
	Stream Stream
	Name   string
	// PageSize is the number of schedules that one request asks for. Default and maximum: 1,000.
	PageSize int
}

// AllSchedules iterates over the schedules of all streams to which the caller may subscribe, sorted by Stream.String
// and then by name. If one stream cannot be read, it yields the error with only ScheduleInfo.Stream, and continues.
// Any other error has no stream, and ends the iteration.
func (c *Client) AllSchedules(ctx context.Context, o AllSchedulesOptions) iter.Seq2[ScheduleInfo, error] {
	return func(yield func(ScheduleInfo, error) bool) {
		var from string
		if o.Stream.Name != "" {
			o.Stream = o.Stream.withDefaults()
			from = ids.StreamName(o.Stream.Namespace, o.Stream.Name)
		}
		for more := true; more; more = from != "" {
			page, err := c.scheduledStreams(ctx, from)
			if err != nil {
				yield(ScheduleInfo{}, err)
				return
			}
			for _, named := range page.Streams {
				s, list := Stream{Namespace: named.Namespace, Name: named.Stream}, SchedulesOptions{Limit: o.PageSize}
				if s.Namespace == o.Stream.Namespace && s.Name == o.Stream.Name {
					list.From = o.Name
				}
				if !c.yieldSchedules(ctx, s, list, yield) {
					return
				}
				if ctx.Err() != nil {
					yield(ScheduleInfo{}, context.Cause(ctx))
					return
				}
			}
			from = page.Next
		}
	}
}

func (c *Client) scheduledStreams(ctx context.Context, from string) (page *wire.ScheduleTopicPage, _ error) {
	ctx, cancel := c.requestContext(ctx)
	defer cancel()
	err := c.retry(ctx, true, func() error {
		cn, err := c.connectAny(ctx, "", roleRequests, 0)
		if err == nil {
			page, err = query[*wire.ScheduleTopicPage](ctx, cn, &wire.ScheduleTopics{From: from, RequestID: c.requestID()})
		}
		return err
	})
	return page, err
}

// yieldSchedules returns false if yield does.
func (c *Client) yieldSchedules(
	ctx context.Context, s Stream, o SchedulesOptions, yield func(ScheduleInfo, error) bool,
) bool {
	for {
		page, next, err := c.Schedules(ctx, s, o)
		if err != nil {
			return yield(ScheduleInfo{Stream: s}, fmt.Errorf("schedules of %s: %w", s, err))
		}
		for _, info := range page {
			if !yield(info, nil) {
				return false
			}
		}
		if o.From = next; next == "" {
			return true
		}
	}
}
