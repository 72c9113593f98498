package schedule

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata"
)

const (
	maxWarnings        = 20 // for one node
	warningLogInterval = time.Minute
)

type metrics struct {
	ticks, skipped prometheus.Counter
	lateness       prometheus.Histogram
}

func newMetrics(s *Service) *metrics {
	f := promauto.With(s.opts.Registerer)
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_schedules", Help: "Schedules of the topics whose partition 0 this node leads.",
	}, func() (n float64) {
		s.host.EachLoaded(func(t *Table) { n += float64(t.schedules.Len()) })
		return n
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_schedules_failing",
		Help: "Schedules whose due tick is rejected, or whose author may not write. felixctl schedule ls has the reasons.",
	}, func() (n float64) {
		failing, _ := s.failures()
		for _, f := range failing {
			n += float64(f.count)
		}
		return n
	})
	return &metrics{
		ticks: f.NewCounter(prometheus.CounterOpts{Name: "felix_schedule_ticks_total", Help: "Ticks that were written."}),
		skipped: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_schedule_ticks_skipped_total", Help: "Times that got no tick, because an earlier tick was late.",
		}),
		lateness: f.NewHistogram(prometheus.HistogramOpts{
			Name: "felix_schedule_tick_lateness_seconds", Help: "Time from when a tick was due until it was committed.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 10),
		}),
	}
}

// describeProblem returns the text for a tick that was rejected with err.
func describeProblem(err error) string {
	if record, ok := errors.AsType[*errcode.RecordError](err); ok {
		return record.Text // its index means nothing to the user
	}
	if overload, ok := errors.AsType[*errcode.OverloadError](err); ok && overload.Reason == errcode.TenantQuota {
		return "the publish quota of the tenant or namespace is used up: raise it with felixctl quota set, or write less"
	}
	if errcode.Of(err) == errcode.BatchTooLarge {
		return "the tick exceeds the topic's max.message.bytes: raise that, or set a smaller value"
	}
	return errcode.ClientMessage(err)
}

// failure describes the schedules of a topic that need attention for one kind of reason.
type failure struct {
	topic  *metadata.Topic
	count  int
	reason string
}

// failures returns the schedules that cannot write, and those that write without a check of their author.
func (s *Service) failures() (failing, unchecked []failure) {
	accesses := map[*Table][]string{}
	s.host.EachLoaded(func(t *Table) {
		// A standby's schedules do not tick, and its source reports their problems.
		if t.writable && t.schedules.Len() > 0 {
			accesses[t] = slices.Collect(maps.Keys(t.accesses))
		}
		var first *schedule
		for failed := range t.problems {
			if first == nil || failed.name < first.name {
				first = failed
			}
		}
		if first != nil {
			reason := fmt.Sprintf("%q: %s", first.name, t.problems[first])
			failing = append(failing, failure{t.topic, len(t.problems), reason})
		}
	})
	// A pause is reported before a tick is due, which may take a year.
	for t, authors := range accesses {
		denied := s.checkAuthors(t.topic, authors)
		_ = t.update(func() { // after an error, another table reports them
			paused, withoutCheck := t.countPauses(denied)
			for reason, count := range paused {
				failing = append(failing, failure{t.topic, count, reason})
			}
			if withoutCheck.count > 0 {
				unchecked = append(unchecked, withoutCheck)
			}
		})
	}
	return failing, unchecked
}

// countPauses counts the paused schedules by their reason, and the running ones whose author cannot be checked. It
// ignores those without a next tick, and those that were paused on purpose.
func (t *Table) countPauses(denied denials) (paused map[string]int, unchecked failure) {
	checked := 0
	for _, n := range t.accesses {
		checked += n
	}
	if len(denied) == 0 && checked == t.schedules.Len() {
		return nil, unchecked
	}
	paused = map[string]int{}
	t.schedules.Scan(func(name string, s *schedule) bool {
		switch err := cmp.Or(s.def.pause.err(), denied[s.def.author.Access]); {
		case s.progress.nextMs == 0, s.def.pause.isManual():
		case err != nil:
			paused[errcode.ClientMessage(err)]++
		case s.def.author.Access != "":
		case unchecked.count == 0:
			unchecked = failure{t.topic, 1, t.s.authorRemedy(name)}
		default:
			unchecked.count++
		}
		return true
	})
	return paused, unchecked
}

// authorRemedy describes how to give an author to schedules like the named one.
func (s *Service) authorRemedy(name string) string {
	remedy := fmt.Sprintf("set each again, such as %q, to make you its author", name)
	if s.opts.Image().MetadataVersion() < metadata.MetadataV4 {
		// Until then, an author who may write only through a group or a token is not stored.
		return "run " + metadata.MetadataV4.FinalizeCommand() + ", and then " + remedy
	}
	return remedy
}

// describeFailures returns a text for each failure. problem follows the name of its topic.
func describeFailures(failures []failure, problem string) (list []string) {
	for _, f := range failures {
		list = append(list, fmt.Sprintf("%s on %s of tenant %s %s; see felixctl schedule ls: %s",
			units.CountNoun(f.count, "schedule"), f.topic.FullName(), f.topic.Tenant, problem, f.reason))
	}
	slices.Sort(list)
	if more := len(list) - maxWarnings; more > 0 {
		list = append(list[:maxWarnings], fmt.Sprintf("%d more warnings about schedules", more))
	}
	return list
}

// Warnings describes the schedules on this node that cannot write, and those that no revocation would pause.
func (s *Service) Warnings() []string {
	failing, unchecked := s.failures()
	return append(describeFailures(failing, "cannot write"),
		describeFailures(unchecked, "will tick without an author whose access can be revoked")...)
}

func (s *Service) logWarnings() {
	failing, _ := s.failures()
	for _, w := range describeFailures(failing, "cannot write") {
		s.opts.Logger.Warn("a schedule needs attention", zap.String("problem", w))
	}
}
