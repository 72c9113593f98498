package broker

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"github.com/felixlog/felix/internal/await"
)

const (
	// scrubDelay keeps the first pass away from startup.
	scrubDelay = 10 * time.Second
	// The pause after a pass is scrubIdleFactor times its duration, but at least minScrubPause and at most maxScrubPause.
	scrubIdleFactor = 9
	minScrubPause   = time.Minute
	maxScrubPause   = 7 * 24 * time.Hour
	// minScrubRead is the least that a read is charged, which limits the I/O operations spent on small logs.
	minScrubRead = 64 << 10
)

// scrubState is the progress of the background scrub.
type scrubState struct {
	total, done atomic.Int64 // bytes of the current pass
	completed   atomic.Int64 // when the last pass ended, or the broker was created; Unix nanoseconds
	bytes       prometheus.Counter
	passes      prometheus.Counter
}

func (b *Broker) registerScrubMetrics(reg prometheus.Registerer) {
	const prefix = "felix_broker_scrub_"
	f, st := promauto.With(reg), &b.scrub
	st.completed.Store(b.opts.Now().UnixNano())
	st.bytes = f.NewCounter(prometheus.CounterOpts{Name: prefix + "bytes_total", Help: "Bytes read by the scrub."})
	st.passes = f.NewCounter(prometheus.CounterOpts{
		Name: prefix + "passes_total", Help: "Scrub passes that have checked every replica of this node.",
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: prefix + "progress_ratio", Help: "Fraction of the latest scrub pass that is done, from 0 to 1.",
	}, func() float64 { return min(1, float64(st.done.Load())/float64(max(1, st.total.Load()))) })
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: prefix + "age_seconds", Help: "Time since the last complete scrub pass, or since startup if there was none.",
	}, func() float64 { return b.opts.Now().Sub(time.Unix(0, st.completed.Load())).Seconds() })
}

// runScrub repeats scrubOnce until ctx is done.
func (b *Broker) runScrub(ctx context.Context) {
	for pause := scrubDelay; ; {
		if await.Sleep(ctx, pause) != nil {
			return
		}
		start := time.Now()
		b.scrubOnce(ctx)
		pause = min(max(scrubIdleFactor*time.Since(start), minScrubPause), maxScrubPause)
	}
}

// scrubOnce verifies every log of this node at Options.ScrubBytesPerSecond. Every log that has files is either open
// or already reported as a fault.
func (b *Broker) scrubOnce(ctx context.Context) {
	st, limiter := &b.scrub, rate.NewLimiter(rate.Limit(b.opts.ScrubBytesPerSecond), minScrubRead)
	pace := func(n int) (err error) {
		for left := n; left > 0 && err == nil; left -= minScrubRead {
			err = limiter.WaitN(ctx, minScrubRead)
		}
		st.bytes.Add(float64(n))
		st.done.Add(int64(n))
		return err
	}
	shards := slices.DeleteFunc(b.registry.all(), func(s *localShard) bool { return s.log == nil })
	// In a fixed order, a node that restarts often would never reach its last logs.
	rand.Shuffle(len(shards), func(i, j int) { shards[i], shards[j] = shards[j], shards[i] })
	var total int64
	for _, s := range shards {
		total += s.log.Bounds().SizeBytes
	}
	st.done.Store(0)
	st.total.Store(max(1, total))
	complete := true
	for _, s := range shards {
		err := s.log.Scrub(pace)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			complete = false
			b.logger.Warn("failed to scrub a log; the next pass tries again", zap.String("log", s.label()), zap.Error(err))
		}
	}
	st.done.Store(st.total.Load())
	if complete {
		st.completed.Store(b.opts.Now().UnixNano())
		st.passes.Inc()
	}
}
