package broker

import (
	"errors"
	"runtime"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// ErrDecompressBusy is returned when a batch with an unusually high compression ratio times out waiting for other such
// batches to be decompressed. The producer can retry.
var ErrDecompressBusy = errcode.New(errcode.Overloaded, "broker: too many highly compressed batches; retry later")

const (
	// A batch is normal if it decompresses to at most maxNormalRatio times its size, with that limit clamped between
	// minNormalBytes and maxNormalBytes. Any other batch is a high-ratio batch.
	maxNormalRatio = 32
	minNormalBytes = 256 << 10
	maxNormalBytes = 4 << 20

	// highRatioTimeout is how long a high-ratio batch waits for its turn to be decompressed.
	highRatioTimeout = 2 * time.Second
)

// maxDecodedBytes returns how far a batch may expand when it is produced to a topic with cfg.
func (s *Shard) maxDecodedBytes(cfg *kafkaconfig.TopicConfig) int {
	return max(s.b.opts.MaxDecodedBytes, min(int(cfg.MaxMessageBytes), s.b.opts.Shared.MaxDecodedBytes))
}

// decompress is like decompressLimiter.run, but the error for an oversized batch names the settings to raise.
func (s *Shard) decompress(codec recordbatch.Codec, batch []byte, maxBytes int, decode func(int) error) error {
	err := s.b.writes.decompress.run(codec, batch, maxBytes, decode)
	if !errors.Is(err, recordbatch.ErrDecodedTooLarge) {
		return err
	}
	remedy := "the topic's max.message.bytes or the server's max_batch_decoded_bytes"
	if maxBytes >= s.b.opts.Shared.MaxDecodedBytes {
		remedy = "the server's max_batch_decoded_bytes; max.message.bytes applies only up to kafka.max_request_bytes"
	}
	err = errcode.Newf(errcode.BatchTooLarge, "the batch decompresses to more than %d bytes: raise %s", maxBytes, remedy)
	// Many clients show only the error code, which does not explain why a small batch is too large.
	t := s.Topic()
	s.b.writes.rejections.Warn("rejected a compressed batch", zap.String("tenant", t.Tenant),
		zap.String("stream", t.FullName()), zap.Error(err))
	return err
}

// decompressLimiter limits the CPU and memory that producers can use by sending compressed batches.
//
// Each batch is first decompressed with a small output limit. Batches that exceed it are retried one at a time, in
// arrival order, outside the slots that normal batches use. Compression bombs therefore queue only behind other
// high-ratio batches.
type decompressLimiter struct {
	normal, highRatio chan struct{} // semaphores
	closing           <-chan struct{}
	metrics           *metrics
}

func newDecompressLimiter(maxSlots int, closing <-chan struct{}, m *metrics) *decompressLimiter {
	slots := max(1, runtime.GOMAXPROCS(0)-1) // leave a CPU for other requests
	if maxSlots > 0 {
		slots = min(slots, maxSlots)
	}
	return &decompressLimiter{
		normal:    make(chan struct{}, slots),
		highRatio: make(chan struct{}, 1),
		closing:   closing,
		metrics:   m,
	}
}

// run calls decode with the output limit to use for batch, which may expand to at most maxBytes. It calls decode a
// second time for a high-ratio batch. It returns a decoding error, ErrDecompressBusy or ErrClosed.
func (l *decompressLimiter) run(codec recordbatch.Codec, batch []byte, maxBytes int, decode func(int) error) error {
	normalBytes := min(maxBytes, max(minNormalBytes, min(maxNormalRatio*len(batch), maxNormalBytes)))
	err := l.withSlot(l.normal, nil, func() error { return decode(normalBytes) })
	if normalBytes == maxBytes || !errors.Is(err, recordbatch.ErrDecodedTooLarge) {
		l.metrics.decompressNormal.Inc()
		return err
	}
	return l.withSlot(l.highRatio, time.After(highRatioTimeout), func() error {
		l.metrics.decompressHighRatio.Inc()
		// Measure first, so that a bomb is rejected without buffering its output.
		if _, err := recordbatch.DecodedSize(codec, batch[recordbatch.HeaderSize:], maxBytes,
			runtime.Gosched); err != nil {
			return err
		}
		return decode(maxBytes)
	})
}

// withSlot calls f while holding a slot of the semaphore sem. With a nil timeout, it waits until the broker closes.
func (l *decompressLimiter) withSlot(sem chan struct{}, timeout <-chan time.Time, f func() error) error {
	select {
	case sem <- struct{}{}:
		defer func() { <-sem }()
		return f()
	case <-timeout:
		l.metrics.decompressBusy.Inc()
		return ErrDecompressBusy
	case <-l.closing:
		return ErrClosed
	}
}
