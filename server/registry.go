package server

import (
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/felixlog/felix/admin/console"
)

// registry holds the node's metrics.
type registry struct {
	*prometheus.Registry
	// activity also has the metrics of the console's charts, which are read every few seconds even on an idle node.
	// Gathering all metrics would scan every topic, group and queue, and call other nodes.
	activity *prometheus.Registry
}

// newRegistry returns a registry with the Go runtime and process collectors.
func newRegistry() *registry {
	r := prometheus.NewRegistry()
	r.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return &registry{Registry: r, activity: prometheus.NewRegistry()}
}

// Register implements prometheus.Registerer.
func (r *registry) Register(c prometheus.Collector) error {
	if err := r.Registry.Register(c); err != nil || !isActivity(c) {
		return err
	}
	return r.activity.Register(c)
}

// MustRegister implements prometheus.Registerer.
func (r *registry) MustRegister(list ...prometheus.Collector) {
	for _, c := range list {
		if err := r.Register(c); err != nil {
			panic(err)
		}
	}
}

// Unregister implements prometheus.Registerer.
func (r *registry) Unregister(c prometheus.Collector) bool {
	r.activity.Unregister(c)
	return r.Registry.Unregister(c)
}

var activityMetrics = console.ActivityMetrics()

// isActivity reports whether c collects one of the console's metrics.
func isActivity(c prometheus.Collector) (found bool) {
	descs := make(chan *prometheus.Desc)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		defer close(descs)
		c.Describe(descs)
	})
	for desc := range descs {
		text := desc.String() // Desc has no other access to its name
		found = found || slices.ContainsFunc(activityMetrics, func(name string) bool {
			return strings.Contains(text, strconv.Quote(name))
		})
	}
	return found
}
