package mirror

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

func TestFindingsAboutSchedules(t *testing.T) {
	now := time.Unix(1000, 0)
	status := func(s scheduleStatus) trackerStatus {
		s.Topic = "orders"
		return trackerStatus{SchedulesChecked: true, Schedules: []scheduleStatus{s}}
	}
	aged := func(age time.Duration, problem string) trackerStatus {
		return status(scheduleStatus{Exist: true, CompleteMs: now.Add(-age).UnixMilli(), Problem: problem})
	}
	failover, promotion := mirrortypes.Stop{Failover: true}, mirrortypes.Stop{}
	unread, lasting := status(scheduleStatus{Problem: "down"}), status(scheduleStatus{Problem: "down", Lasting: true})
	unreadable := lasting
	unreadable.Error = "down"
	const ticking, unknown = "keeps ticking", "if the source has schedules on orders"
	for name, tc := range map[string]struct {
		tracked trackerStatus
		stop    mirrortypes.Stop
		paused  bool
		want    []string
	}{
		"none":              {tracked: trackerStatus{SchedulesChecked: true}, stop: failover},
		"none to delete":    {tracked: trackerStatus{SchedulesChecked: true}, stop: mirrortypes.Stop{NoSchedules: true}},
		"new tracker":       {stop: failover, want: []string{unknown}},
		"unread":            {tracked: unread, stop: failover, want: []string{unknown}},
		"recent":            {tracked: aged(staleSchedules, ""), stop: failover, want: []string{ticking}},
		"old":               {tracked: aged(time.Minute, ""), stop: failover, want: []string{ticking, "are 1m0s old"}},
		"recent but behind": {tracked: aged(time.Second, "down"), stop: failover, want: []string{ticking, "missing: down"}},
		"one failure":       {tracked: unread, stop: promotion},
		"lasting failure":   {tracked: lasting, stop: promotion, want: []string{"the promotion waits"}},
		"paused":            {tracked: lasting, stop: promotion, paused: true},
		"unreadable source": {tracked: unreadable, stop: promotion},
	} {
		m := &metadata.Mirror{Paused: tc.paused}
		c := stopCheck{Stop: tc.stop, m: m, tracked: tc.tracked, now: now, omitted: map[string]int{}}
		c.MirrorCheck.Topics = []string{"orders"}
		c.checkSchedules()
		contains := func(f mirrortypes.MirrorFinding, text string) bool { return strings.Contains(f.Text, text) }
		if !slices.EqualFunc(c.Findings, tc.want, contains) {
			t.Errorf("%s: got %+v, want %q", name, c.Findings, tc.want)
		}
		// The status shows the same problems that delay a promotion.
		topic := &metadata.Topic{Namespace: "default", Name: "orders", Mirror: new(metadata.MirroredTopic)}
		if got := tc.tracked.scheduleProblem(m, topic); (got != "") != (name == "lasting failure") {
			t.Errorf("%s: the status shows %q", name, got)
		}
	}
}
