package kafkaconn

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/pace"
)

const (
	// transferTime is how long a fetch response, or the records in flight, should take on a slow link.
	transferTime = 2 * time.Second
	// The limits of a fetch on a fast link are franz-go's defaults.
	maxFetchBytes          = 50 << 20
	maxFetchPartitionBytes = 1 << 20
	// maxWindowBytes leaves a fast link to the client's own limit on buffered records.
	maxWindowBytes = 1 << 30
	// recordOverheadBytes is about the size of a record's framing.
	recordOverheadBytes = 10
)

// fetchSizer adapts a consumer's fetches to the link, because no record can be printed until its whole response has
// arrived. A broker returns the first batch even if that is larger than the request (KIP-74).
type fetchSizer struct {
	clock  *pace.Clock
	client *kgo.Client

	mu     sync.Mutex
	sizer  pace.Sizer
	paused map[int32]time.Duration // by broker: the clock's total when its latest fetch was sent
}

var (
	_ kgo.HookNewClient   = (*fetchSizer)(nil)
	_ kgo.HookBrokerWrite = (*fetchSizer)(nil)
	_ kgo.HookBrokerRead  = (*fetchSizer)(nil)
)

func newFetchSizer(clock *pace.Clock) *fetchSizer {
	return &fetchSizer{
		clock: clock, sizer: pace.Sizer{Target: transferTime, Max: maxFetchBytes}, paused: map[int32]time.Duration{},
	}
}

// OnNewClient sets the first size. The option kgo.FetchMaxBytes would lower the limit of each partition too, and a
// fetch session (KIP-227) would keep that limit after the size has grown.
func (s *fetchSizer) OnNewClient(c *kgo.Client) {
	s.client = c
	c.UpdateFetchMaxBytes(pace.InitialBytes, maxFetchPartitionBytes)
}

func (s *fetchSizer) OnBrokerWrite(meta kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == recordio.FetchKey {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.paused[meta.NodeID] = s.clock.Paused()
	}
}

func (s *fetchSizer) OnBrokerRead(meta kgo.BrokerMetadata, key int16, bytes int, _, _ time.Duration, err error) {
	if key != recordio.FetchKey || err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Only the time of the transfer counts. Smaller requests would not help with a distant server or an object store.
	s.sizer.Observe(int64(bytes), s.clock.Paused()-s.paused[meta.NodeID])
	size := int32(s.sizer.Size()) //nolint:gosec // at most maxFetchBytes
	s.client.UpdateFetchMaxBytes(size, maxFetchPartitionBytes)
}

// sendWindow limits a producer's unacknowledged bytes to those that the link carries in transferTime. Otherwise one
// request could take minutes, and its end would sit in buffers of the kernel or a proxy, where no progress is visible.
// Only one goroutine may call acquire.
type sendWindow struct {
	freed chan struct{}

	mu       sync.Mutex
	sizer    pace.Sizer
	inFlight int64
	// A measurement starts when the window is full, and ends when as many bytes have been released.
	measuredSince            time.Time
	measuredBytes, remaining int64
}

func newSendWindow() *sendWindow {
	return &sendWindow{freed: make(chan struct{}, 1), sizer: pace.Sizer{Target: transferTime, Max: maxWindowBytes}}
}

// acquire waits until the window is not full or ctx is done, and then adds bytes, which may exceed the window.
func (w *sendWindow) acquire(ctx context.Context, bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.inFlight >= w.sizer.Size() && ctx.Err() == nil {
		if w.remaining <= 0 {
			w.measuredSince, w.measuredBytes, w.remaining = time.Now(), w.inFlight, w.inFlight
		}
		w.mu.Unlock()
		select {
		case <-w.freed:
		case <-ctx.Done():
		}
		w.mu.Lock()
	}
	w.inFlight += bytes
}

// release removes the bytes of a record that has been acknowledged or has failed.
func (w *sendWindow) release(bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight -= bytes
	if w.remaining > 0 {
		if w.remaining -= bytes; w.remaining <= 0 {
			w.sizer.Observe(w.measuredBytes, time.Since(w.measuredSince))
		}
	}
	select {
	case w.freed <- struct{}{}:
	default: // already signaled
	}
}

func recordBytes(r *kgo.Record) int64 {
	n := recordOverheadBytes + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return int64(n)
}
