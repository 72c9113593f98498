package console

import (
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/units"
)

type scheduleList struct {
	Schedules  []scheduleRow
	NextCursor string
	Problem    string // why there is no list

	ListCommand, SetCommand string
}

type scheduleRow struct{ client.ScheduleInfo }

// Interval returns the exact interval, or "" if the schedule has none.
func (s scheduleRow) Interval() string {
	if s.Every == 0 {
		return ""
	}
	return units.Milliseconds.Format(s.Every.Milliseconds())
}

func loadSchedules(r *request) (any, error) {
	page, err := r.loadStream("schedules")
	if err != nil {
		return nil, err
	}
	list := scheduleList{ListCommand: listSchedulesCommand(r).String(), SetCommand: setScheduleCommand(r).String()}
	// The other tabs stay in reach if the user may not read the topic.
	err = list.load(r)
	list.Problem = messageOf(r.requiring(err, auth.StreamSubscribe, auth.StreamObject, r.namespace(), r.path("stream")))
	page.Body = list
	return page, nil
}

func (l *scheduleList) load(r *request) error {
	stream := r.queueStream()
	c, err := r.nativeFor(auth.KafkaRead, stream)
	if err != nil {
		return err
	}
	// A name can start or end with a space.
	infos, next, err := c.Schedules(r.ctx, stream, client.SchedulesOptions{From: r.raw("cursor"), Limit: pageSize})
	if err == nil && len(infos) == 0 && r.dropCursor() {
		return l.load(r)
	}
	for _, info := range infos {
		l.Schedules = append(l.Schedules, scheduleRow{info})
	}
	l.NextCursor = next
	return err
}

func listSchedulesCommand(r *request) command { return felixctl("schedule", "ls").arg(streamName(r)) }

func setScheduleCommand(r *request) command {
	return felixctl("schedule", "set").arg(streamName(r)).arg("nightly").flag("cron", "30 2 * * *")
}
