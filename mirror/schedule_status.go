package mirror

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

const (
	// lastingFailures is the number of attempts after which a problem is reported. One is normal after a change of leader.
	lastingFailures = 2
	// staleSchedules is the age from which a copy is reported even without a problem.
	staleSchedules = 3 * trackInterval
)

// scheduleStatus is the state of one topic's schedules.
type scheduleStatus struct {
	Topic      string
	Exist      bool   // the topic is known to have schedules
	CompleteMs int64  // the copy has had all changes before this time; 0 if that is unknown
	Problem    string // why the latest attempt has not completed the copy
	Lasting    bool   // nor has the one before
}

// publishSchedules updates the status, and drops the topics that have stopped. The caller holds scheduleCopies.turn.
func (t *tracker) publishSchedules(m *metadata.Mirror) {
	var list []scheduleStatus
	kept := map[ids.TopicID]*scheduleCopy{}
	for _, topic := range m.TopicsIn(t.opts.Controller.Image()) {
		c := t.schedules.topics[topic.ID]
		if c == nil || !topic.ReadOnly() {
			continue
		}
		kept[topic.ID] = c
		s := scheduleStatus{Topic: topic.FullName(), Exist: c.presence == hasSchedules}
		if c.err != nil {
			s.Problem, s.Lasting = c.err.Error(), c.failures >= lastingFailures
		}
		if !c.completeAt.IsZero() {
			s.CompleteMs = c.completeAt.UnixMilli()
		}
		if s.Exist || s.Problem != "" {
			list = append(list, s)
		}
	}
	t.schedules.topics = kept
	slices.SortFunc(list, func(a, b scheduleStatus) int { return strings.Compare(a.Topic, b.Topic) })
	t.update(func(s *trackerStatus) { s.SchedulesChecked, s.Schedules = true, list })
}

// schedulesOf returns the zero value for a topic that has neither schedules nor a problem.
func (s *trackerStatus) schedulesOf(topic string) scheduleStatus {
	i, found := slices.BinarySearchFunc(s.Schedules, topic, func(s scheduleStatus, topic string) int {
		return strings.Compare(s.Topic, topic)
	})
	if !found {
		return scheduleStatus{}
	}
	return s.Schedules[i]
}

// scheduleProblem describes why the schedules of t are not up to date, unless the status already shows the cause.
func (s *trackerStatus) scheduleProblem(m *metadata.Mirror, t *metadata.Topic) string {
	state := s.schedulesOf(t.FullName())
	if !state.Lasting || !t.Copying() || m.Paused || s.Error != "" {
		return ""
	}
	return "its schedules are not up to date: " + state.Problem
}

// checkStoppedSchedules reports the topics for which Stop.NoSchedules comes too late.
func (c *stopCheck) checkStoppedSchedules(topics []*metadata.Topic) {
	var kept []string
	for _, t := range topics {
		stopped := t.InMirrorState(metadata.MirrorStopping, metadata.MirrorStopped)
		if c.NoSchedules && stopped && !t.Mirror.NoSchedules && c.selects(t.FullName()) {
			kept = append(kept, t.FullName())
		}
	}
	if len(kept) > 0 {
		c.add(mirrortypes.FindingSchedules, "", false, "--no-schedules has no effect on %s, where copying has already "+
			"stopped: delete any schedules with felixctl schedule rm", listTopics(kept))
	}
}

func (c *stopCheck) checkSchedules() {
	var scheduled, unknown []string
	for _, name := range c.MirrorCheck.Topics {
		// A promotion reads the schedules before it completes, so only a failover depends on what is known now.
		switch s := c.tracked.schedulesOf(name); {
		case s.Exist:
			scheduled = append(scheduled, name)
		case c.Failover && (s.Problem != "" || !c.tracked.SchedulesChecked):
			unknown = append(unknown, name)
		}
	}
	const kind = mirrortypes.FindingSchedules
	if c.NoSchedules {
		if len(scheduled) > 0 {
			c.add(kind, "", false, "the schedules of %s will be deleted here; a source that is running keeps ticking until "+
				"you delete them there with felixctl schedule rm", listTopics(scheduled))
		}
		return
	}
	if len(scheduled) > 0 {
		c.add(kind, "", false, "the copied schedules of %s will tick here, and a source that is running keeps ticking too: "+
			"afterwards delete them there with felixctl schedule rm, or use --no-schedules", listTopics(scheduled))
	}
	if len(unknown) > 0 {
		c.add(kind, "", false, "if the source has schedules on %s, their copy may be incomplete or old; those that were "+
			"copied will tick here unless you use --no-schedules, and a source that is running keeps ticking too",
			listTopics(unknown))
	}
	for _, name := range c.MirrorCheck.Topics {
		c.checkScheduleCopy(c.tracked.schedulesOf(name))
	}
}

// checkScheduleCopy reports a copy of schedules that is incomplete or old.
func (c *stopCheck) checkScheduleCopy(s scheduleStatus) {
	const kind = mirrortypes.FindingSchedules
	age, cause := c.now.Sub(time.UnixMilli(s.CompleteMs)), ""
	if s.Problem != "" {
		cause = ": " + s.Problem
	}
	switch {
	case !c.Failover:
		// An unreadable source and a pause have their own findings.
		if s.Lasting && c.tracked.Error == "" && !c.m.Paused {
			c.add(kind, s.Topic, false, "the promotion waits for the schedules of %s%s", s.Topic, cause)
		}
	case !s.Exist:
	case s.CompleteMs == 0:
		c.add(kind, s.Topic, false, "the copy of the schedules of %s may be incomplete%s", s.Topic, cause)
	case s.Problem != "" || age > staleSchedules:
		c.add(kind, s.Topic, false, "the schedules of %s are %v old, so later changes and deletions may be missing%s",
			s.Topic, max(age, 0).Round(time.Second), cause)
	}
}

// listTopics joins the first few names.
func listTopics(names []string) string {
	const maxNames = 10
	if more := len(names) - maxNames; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), more)
	}
	return strings.Join(names, ", ")
}
