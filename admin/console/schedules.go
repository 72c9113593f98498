package console

import (
	"errors"
	"fmt"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

// maxScheduleProblems limits the unavailable topics that the list of all schedules names.
const maxScheduleProblems = 10

func scheduleScreens() []screen {
	return []screen{{
		path: "/schedules", section: "schedules", template: "schedules", load: loadAllSchedules, actions: scheduleActions(),
	}}
}

type scheduleList struct {
	Schedules  []scheduleRow
	NextCursor string
	Problems   []string // why the list is incomplete
	AllTopics  bool

	ListCommand, SetCommand string
}

type scheduleRow struct {
	client.ScheduleInfo
	MayChange bool
	Record    *row // the content of its ticks; only in the list of one topic, whose subjects decide how it is decoded
}

// Interval returns the exact interval, or "" if the schedule has none.
func (s scheduleRow) Interval() string {
	if s.Every == 0 {
		return ""
	}
	return units.Milliseconds.Format(s.Every.Milliseconds())
}

// TopicLink returns the page of the schedule's topic.
func (s scheduleRow) TopicLink() string { return link("streams", s.Stream.Namespace, s.Stream.Name) }

func (r *request) newScheduleRow(info client.ScheduleInfo) scheduleRow {
	s := info.Stream
	mayChange := r.grants().Allowed(auth.StreamPublish, r.tenant(), s.Namespace, s.Name)
	return scheduleRow{ScheduleInfo: info, MayChange: mayChange}
}

func loadSchedules(r *request) (any, error) {
	page, err := r.loadStream("schedules")
	if err != nil {
		return nil, err
	}
	list := scheduleList{ListCommand: listSchedulesCommand(r).String(), SetCommand: setScheduleCommand(r).String()}
	// The other tabs stay in reach if the user may not read the topic.
	if err := list.load(r, page.MayPublish); err != nil {
		err = r.requiring(err, auth.StreamSubscribe, auth.StreamObject, r.namespace(), r.path("stream"))
		list.Problems = []string{messageOf(err)}
	}
	page.Body = list
	return page, nil
}

func (l *scheduleList) load(r *request, mayChange bool) error {
	stream := r.queueStream()
	c, err := r.nativeFor(auth.KafkaRead, stream)
	if err != nil {
		return err
	}
	// A name can start or end with a space.
	infos, next, err := c.Schedules(r.ctx, stream, client.SchedulesOptions{From: r.raw("cursor"), Limit: pageSize})
	if err == nil && len(infos) == 0 && r.dropCursor() {
		return l.load(r, mayChange)
	}
	for _, info := range infos {
		tick := &record{offset: client.NoOffset, value: info.Value, headers: headersOf(info.Headers)}
		content, err := r.decodedRow(tick, detailBytes/8) // a stored value fits, and most decoded ones do
		if err != nil {
			return err
		}
		l.Schedules = append(l.Schedules, scheduleRow{info, mayChange, &content})
	}
	l.NextCursor = next
	return err
}

// loadAllSchedules lists the schedules of all topics. Its cursor has the form TOPIC/NAME.
func loadAllSchedules(r *request) (any, error) {
	list := scheduleList{
		AllTopics: true, ListCommand: felixctl("schedule", "ls").String(),
		SetCommand: "felixctl schedule set billing nightly --cron '30 2 * * *'",
	}
	c, err := r.native()
	if err != nil {
		return nil, err
	}
	topic, name, _ := strings.Cut(r.raw("cursor"), "/")
	o := client.AllSchedulesOptions{Stream: streamNamed(topic), Name: name, PageSize: pageSize + 1}
	for info, err := range c.AllSchedules(r.ctx, o) {
		if info.Stream.Name == "" {
			return nil, err
		}
		if r.checkDenials(auth.KafkaRead, info.Stream) != nil {
			continue
		}
		if len(list.Schedules) == pageSize || len(list.Problems) == maxScheduleProblems {
			list.NextCursor = info.Stream.String() + "/" + info.Name
			break
		}
		if err == nil {
			list.Schedules = append(list.Schedules, r.newScheduleRow(info))
			continue
		}
		list.Problems = append(list.Problems, info.Stream.String()+": "+messageOf(err))
		if r.ctx.Err() != nil {
			// No name sorts between this one and the topic's, so the next page starts after the topic.
			list.NextCursor = info.Stream.String() + "!/"
			break
		}
	}
	if len(list.Schedules)+len(list.Problems) == 0 && r.dropCursor() {
		return loadAllSchedules(r)
	}
	return list, nil
}

func streamNamed(topic string) (s client.Stream) {
	if topic != "" {
		s.Namespace, s.Name = ids.ParseStreamName(topic)
	}
	return s
}

// scheduleActions returns the forms of a row. Their fields name the topic, because the list of all topics has them too.
func scheduleActions() map[string]action {
	newAction := func(verb string, run func(*request, *client.Client, client.Stream, string) (string, error)) action {
		return action{
			command: func(r *request) command { return felixctl("schedule", verb).arg(r.value("topic")).arg(r.raw("name")) },
			run: func(r *request) (outcome, error) {
				stream, name := streamNamed(r.value("topic")), r.raw("name")
				c, err := r.nativeFor(auth.KafkaWrite, stream)
				if err != nil {
					return outcome{}, err
				}
				message, err := run(r, c, stream, name)
				if errors.Is(err, client.ErrNoSchedule) {
					err = notFound("Topic %s has no schedule %s.", stream, name)
				}
				return outcome{message: message}, err
			},
		}
	}
	return map[string]action{
		"pause": newAction("pause", func(r *request, c *client.Client, s client.Stream, name string) (string, error) {
			return "Paused the schedule " + name + ".", c.PauseSchedule(r.ctx, s, name)
		}),
		"resume": newAction("resume", func(r *request, c *client.Client, s client.Stream, name string) (string, error) {
			_, err := c.ResumeSchedule(r.ctx, s, name)
			return "Resumed the schedule " + name + ".", err
		}),
		"run": newAction("run", func(r *request, c *client.Client, s client.Stream, name string) (string, error) {
			tick, err := c.RunSchedule(r.ctx, s, name)
			return fmt.Sprintf("Wrote a tick of %s at %d:%d.", name, tick.Shard, tick.Offset), err
		}),
	}
}

func listSchedulesCommand(r *request) command { return felixctl("schedule", "ls").arg(streamName(r)) }

func setScheduleCommand(r *request) command {
	return felixctl("schedule", "set").arg(streamName(r)).arg("nightly").flag("cron", "30 2 * * *")
}
