package schedule

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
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
		for _, f := range s.failures() {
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

// failure describes the schedules of a topic that cannot write for one kind of reason.
type failure struct {
	topic  *metadata.Topic
	count  int
	reason string
}

func (s *Service) failures() (list []failure) {
	type authors struct {
		topic    *metadata.Topic
		accesses map[string]int
	}
	var all []authors
	s.host.EachLoaded(func(t *Table) {
		if len(t.accesses) > 0 {
			all = append(all, authors{t.topic, maps.Clone(t.accesses)})
		}
		var first *schedule
		for failed := range t.problems {
			if first == nil || failed.name < first.name {
				first = failed
			}
		}
		if first != nil {
			list = append(list, failure{t.topic, len(t.problems), fmt.Sprintf("%q: %s", first.name, t.problems[first])})
		}
	})
	// An author is reported before a tick is due, which may take a year.
	for _, a := range all {
		for access, count := range a.accesses {
			if err := s.checkAuthor(a.topic, access); err != nil {
				list = append(list, failure{a.topic, count, errcode.ClientMessage(err)})
			}
		}
	}
	return list
}

// Warnings describes the schedules on this node that cannot write.
func (s *Service) Warnings() (list []string) {
	for _, f := range s.failures() {
		subject := "1 schedule"
		if f.count > 1 {
			subject = fmt.Sprint(f.count, " schedules")
		}
		list = append(list, fmt.Sprintf("%s on %s of tenant %s cannot write; see felixctl schedule ls: %s",
			subject, f.topic.FullName(), f.topic.Tenant, f.reason))
	}
	slices.Sort(list)
	if more := len(list) - maxWarnings; more > 0 {
		list = append(list[:maxWarnings], fmt.Sprintf("%d more warnings about schedules", more))
	}
	return list
}

func (s *Service) logWarnings() {
	for _, w := range s.Warnings() {
		s.opts.Logger.Warn("a schedule needs attention", zap.String("problem", w))
	}
}
