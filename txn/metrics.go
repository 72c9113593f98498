package txn

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/internal/budget"
)

type metrics struct {
	c *Coordinator

	commits, aborts, timeouts, markerRetries prometheus.Counter
	expiredEarly                             prometheus.Counter
	ids, open, oldest, expiry                *prometheus.Desc

	orphans                 prometheus.Counter
	blocked, blockedSeconds prometheus.Gauge
}

func newMetrics(r prometheus.Registerer, c *Coordinator) *metrics {
	const prefix = "felix_transactions_"
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(r).NewCounter(prometheus.CounterOpts{Name: prefix + name, Help: help})
	}
	gauge := func(name, help string) *prometheus.Desc { return prometheus.NewDesc(prefix+name, help, nil, nil) }
	sampled := func(name, help string) prometheus.Gauge {
		return promauto.With(r).NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	m := &metrics{
		c:             c,
		commits:       counter("committed_total", "Transactions committed by this coordinator."),
		aborts:        counter("aborted_total", "Transactions aborted by this coordinator."),
		timeouts:      counter("timeouts_total", "Transactions that exceeded their timeout."),
		markerRetries: counter("marker_retries_total", "Failed attempts to write the markers of a transaction."),
		ids:           gauge("ids", "Transactional IDs that this node coordinates."),
		expiredEarly:  counter("ids_expired_early_total", "Idle transactional IDs that expired to make space for new ones."),
		expiry:        gauge("id_expiry_seconds", "Idle time after which IDs expire, for the user for whom it is shortest."),
		open:          gauge("open", "Transactions that are ongoing or waiting for their markers."),
		oldest:        gauge("oldest_open_seconds", "Age of the oldest open transaction, or 0."),

		orphans: counter("orphans_total", "Open transactions that a partition ended because no coordinator had them."),
		blocked: sampled("blocked_partitions",
			"Partitions led by this node with a transaction open for over 5 seconds."),
		blockedSeconds: sampled("blocked_seconds", "Longest time that one transaction has blocked such a partition, or 0."),
	}
	if r != nil {
		r.MustRegister(m)
	}
	return m
}

func (m *metrics) completed(commit bool) {
	if commit {
		m.commits.Inc()
	} else {
		m.aborts.Inc()
	}
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.ids
	ch <- m.open
	ch <- m.oldest
	ch <- m.expiry
}

// Collect implements prometheus.Collector. It omits shards that are loading.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	var ids, open, oldestMs int64
	now := m.c.opts.Now().UnixMilli()
	_ = m.c.Each(func(_ Key, t *Transaction) {
		if ids++; len(t.Partitions) > 0 {
			open, oldestMs = open+1, max(oldestMs, now-t.StartedAt)
		}
	})
	ch <- prometheus.MustNewConstMetric(m.ids, prometheus.GaugeValue, float64(ids))
	ch <- prometheus.MustNewConstMetric(m.open, prometheus.GaugeValue, float64(open))
	ch <- prometheus.MustNewConstMetric(m.oldest, prometheus.GaugeValue, float64(oldestMs)/1000)
	age := m.c.expiry.age(func(budget.Owner) bool { return true })
	ch <- prometheus.MustNewConstMetric(m.expiry, prometheus.GaugeValue, age.Seconds())
}
