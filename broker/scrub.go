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

// scrubber verifies the logs in the background.
type scrubber struct {
	registry       *registry
	bytesPerSecond int64
	now            func() time.Time
	logger         *zap.Logger

	total, done atomic.Int64 // bytes of the current pass
	completed   atomic.Int64 // when the last pass ended, or the broker was created; Unix nanoseconds
	bytes       prometheus.Counter
	passes      prometheus.Counter
}

func (sc *scrubber) registerMetrics(reg prometheus.Registerer) {
	const prefix = "felix_broker_scrub_"
	f := promauto.With(reg)
	sc.completed.Store(sc.now().UnixNano())
	sc.bytes = f.NewCounter(prometheus.CounterOpts{Name: prefix + "bytes_total", Help: "Bytes read by the scrub."})
	sc.passes = f.NewCounter(prometheus.CounterOpts{
		Name: prefix + "passes_total", Help: "Scrub passes that have checked every replica of this node.",
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: prefix + "progress_ratio", Help: "Fraction of the latest scrub pass that is done, from 0 to 1.",
	}, func() float64 { return min(1, float64(sc.done.Load())/float64(max(1, sc.total.Load()))) })
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: prefix + "age_seconds", Help: "Time since the last complete scrub pass, or since startup if there was none.",
	}, func() float64 { return sc.now().Sub(time.Unix(0, sc.completed.Load())).Seconds() })
}

// run repeats scrubOnce until ctx is done.
func (sc *scrubber) run(ctx context.Context) {
	for pause := scrubDelay; ; {
		if await.Sleep(ctx, pause) != nil {
			return
		}
		start := time.Now()
		sc.scrubOnce(ctx)
		pause = min(max(scrubIdleFactor*time.Since(start), minScrubPause), maxScrubPause)
	}
}

// scrubOnce verifies every log of this node at Options.ScrubBytesPerSecond. Every log that has files is either open
// or already reported as a fault.
func (sc *scrubber) scrubOnce(ctx context.Context) {
	limiter := rate.NewLimiter(rate.Limit(sc.bytesPerSecond), minScrubRead)
	pace := func(n int) (err error) {
		for left := n; left > 0 && err == nil; left -= minScrubRead {
			err = limiter.WaitN(ctx, minScrubRead)
		}
		sc.bytes.Add(float64(n))
		sc.done.Add(int64(n))
		return err
	}
	shards := slices.DeleteFunc(sc.registry.all(), func(s *localShard) bool { return s.log == nil })
	// In a fixed order, a node that restarts often would never reach its last logs.
	rand.Shuffle(len(shards), func(i, j int) { shards[i], shards[j] = shards[j], shards[i] })
	var total int64
	for _, s := range shards {
		total += s.log.Bounds().SizeBytes
	}
	sc.done.Store(0)
	sc.total.Store(max(1, total))
	complete := true
	for _, s := range shards {
		err := s.log.Scrub(pace)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			complete = false
			sc.logger.Warn("failed to scrub a log; the next pass tries again", zap.String("log", s.label()), zap.Error(err))
		}
	}
	sc.done.Store(sc.total.Load())
	if complete {
		sc.completed.Store(sc.now().UnixNano())
		sc.passes.Inc()
	}
}
