package console

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
)

const (
	historyLength   = 15 * time.Minute // historySeconds in charts.js must match
	historyInterval = 10 * time.Second
	historyPoints   = int(historyLength / historyInterval)
)

// Run records the history of the overview's charts until ctx is done.
func (c *Console) Run(ctx context.Context) {
	var previous activitySample
	record := func() {
		// An open overview samples more often. A point still averages the whole time since the previous one.
		latest := c.rates.sample(ctx, &c.opts)
		previous = previous.next(latest.taken, latest.activity)
		if previous.rates.Records != nil {
			c.history.add(previous.taken, previous.rates)
		}
	}
	record()
	await.Every(ctx, historyInterval, record)
}

// rateHistory holds the latest historyPoints rates. They are sums, so its size does not depend on the cluster.
type rateHistory struct {
	mu     sync.Mutex
	points []historyPoint // oldest first
}

type historyPoint struct {
	at    time.Time
	rates rates
}

func (h *rateHistory) add(at time.Time, r rates) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.points) == historyPoints {
		h.points = slices.Delete(h.points, 0, 1)
	}
	h.points = append(h.points, historyPoint{at, r})
}

// chartHistory holds the points with which the overview's charts open, oldest first.
type chartHistory struct{ Records, Bytes, Latency []chartPoint }

// chartPoint has an age instead of a time, because the browser's clock may differ from the node's.
type chartPoint struct {
	AgeSeconds float64            `json:"age"`
	Values     map[string]float64 `json:"values"`
}

func (h *rateHistory) charts(now time.Time) (c chartHistory) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.points {
		age := now.Sub(p.at).Round(time.Millisecond).Seconds()
		c.Records = append(c.Records, chartPoint{age, p.rates.Records})
		c.Bytes = append(c.Bytes, chartPoint{age, p.rates.Bytes})
		c.Latency = append(c.Latency, chartPoint{age, p.rates.Latency})
	}
	return c
}
