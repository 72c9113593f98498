package mirror

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

var (
	mirrorLabel = []string{"mirror"}
	lagRecords  = prometheus.NewDesc("felix_mirror_lag_records",
		"Offsets that remain to be copied to the partitions that this node leads.", mirrorLabel, nil)
	lagSeconds = prometheus.NewDesc("felix_mirror_lag_seconds",
		"Longest time by which a partition that this node leads is behind its source. It grows while the source is "+
			"unreachable or the mirror is paused.", mirrorLabel, nil)
	topicCount = prometheus.NewDesc("felix_mirror_topics",
		"Topics of a mirror in each state. Every node reports the same values.", []string{"mirror", "state"}, nil)
	missedOffsets = prometheus.NewDesc("felix_mirror_missed_offsets",
		"Offsets that the source deleted before they were copied. Every node reports the same value.", mirrorLabel, nil)
	offsetsAge = prometheus.NewDesc("felix_mirror_offsets_age_seconds",
		"Age of the group offsets that were copied last, or the time since copying them began. Only the controllers' "+
			"leader reports it, and not after a failover of all topics.", mirrorLabel, nil)
	writtenLater = prometheus.NewDesc("felix_mirror_topics_written_after_promotion",
		"Promoted topics that have grown on the source. Only the controllers' leader reports it.", mirrorLabel, nil)
	stalledGroups = prometheus.NewDesc("felix_mirror_stalled_groups",
		"Groups that have waited on this node for more than 15 seconds for their offsets to be copied.", mirrorLabel, nil)
	schemaConflicts = prometheus.NewDesc("felix_mirror_schema_conflicts",
		"Subjects of the source's schema registry that cannot be copied completely, up to 100. Only the controllers' "+
			"leader reports it.", mirrorLabel, nil)
	schemasFailing = prometheus.NewDesc("felix_mirror_schemas_failing",
		"1 if the latest copy of the source's schema registry failed as a whole. Only the controllers' leader "+
			"reports it.", mirrorLabel, nil)
)

type metrics struct {
	service             *Service
	copiedBytes, errors *prometheus.CounterVec
}

func newMetrics(r prometheus.Registerer, s *Service) *metrics {
	counter := func(name, help string) *prometheus.CounterVec {
		return promauto.With(r).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, mirrorLabel)
	}
	m := &metrics{
		service:     s,
		copiedBytes: counter("felix_mirror_fetched_bytes_total", "Bytes of the batches that this node has fetched."),
		errors:      counter("felix_mirror_errors_total", "Attempts to copy a partition that failed and will be repeated."),
	}
	if r != nil {
		r.MustRegister(m)
	}
	return m
}

func (m *metrics) remove(mirror string) {
	m.copiedBytes.DeleteLabelValues(mirror)
	m.errors.DeleteLabelValues(mirror)
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		lagRecords, lagSeconds, topicCount, missedOffsets, offsetsAge, writtenLater, stalledGroups,
		schemaConflicts, schemasFailing,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	image, tasks := m.service.opts.Controller.Image(), m.service.runningMirrors()
	for mirror := range image.Mirrors() {
		gauge := func(d *prometheus.Desc, value float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, append([]string{mirror.Name}, labels...)...)
		}
		var records, lagMs, missed int64
		states := map[string]int{}
		for _, t := range mirror.TopicsIn(image) {
			states[stateOf(mirror, t)]++
			for _, s := range t.Mirror.Shards {
				missed += s.Missed
			}
		}
		if r := tasks[mirror.Name]; r != nil && r.copier != nil {
			for _, s := range r.copier.status() {
				if t := image.TopicByID(s.Shard.Topic); t != nil && t.Copying() {
					records, lagMs = records+s.lag(), max(lagMs, s.LagMs)
				}
			}
		}
		if r := tasks[mirror.Name]; r != nil {
			r.tracker.collectMetrics(mirror, gauge)
			r.tracker.collectSchemaMetrics(gauge)
		}
		gauge(stalledGroups, float64(len(m.service.stalledGroups(mirror))))
		gauge(lagRecords, float64(records))
		gauge(lagSeconds, float64(lagMs)/1000)
		gauge(missedOffsets, float64(missed))
		for _, state := range mirrortypes.MirrorStates() {
			gauge(topicCount, float64(states[state]), state)
		}
	}
}

func (t *tracker) collectSchemaMetrics(gauge func(*prometheus.Desc, float64, ...string)) {
	status, leading := t.report()
	if !leading {
		return
	}
	failing := 0.0
	if status.SchemasProblem != "" {
		failing = 1
	}
	gauge(schemasFailing, failing)
	gauge(schemaConflicts, float64(len(status.SchemaConflicts)))
}

func (t *tracker) collectMetrics(m *metadata.Mirror, gauge func(*prometheus.Desc, float64, ...string)) {
	status, leading := t.report()
	if !leading || m.Cutover.FailedOver {
		return
	}
	gauge(writtenLater, float64(len(status.WrittenLater)))
	gauge(offsetsAge, float64(t.opts.Now().UnixMilli()-cmp.Or(status.SnapshotMs, status.SinceMs))/1000)
}
