package delivery

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// fakeShard is an in-memory Shard with one record per batch. Records are committed as soon as they are appended.
type fakeShard struct {
	mu      sync.Mutex
	batches [][]byte
	waiter  *broker.Waiter
	// hasEvent, if not nil, selects the offsets for which fixture.publish writes a record, and not an empty batch.
	hasEvent func(offset int) bool
}

func (*fakeShard) CountDelivered(int) {}

func (s *fakeShard) Bounds() broker.Bounds {
	s.mu.Lock()
	defer s.mu.Unlock()
	return broker.Bounds{HighWatermark: ids.Offset(len(s.batches))}
}

func (s *fakeShard) Read(
	_ context.Context, from ids.Offset, maxBytes int, _ bool, dst []broker.Chunk,
) ([]broker.Chunk, int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var data []byte
	for i := int(from); i < len(s.batches) && len(data) < maxBytes; i++ {
		data = append(data, s.batches[i]...)
	}
	if len(data) > 0 {
		dst = append(dst, broker.Chunk{Data: data})
	}
	return dst, len(data), nil
}

func (s *fakeShard) Wait(w *broker.Waiter) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if int(w.Until) > len(s.batches) {
		s.waiter = w
	}
	return s.waiter == w, nil
}

func (s *fakeShard) CancelWait(*broker.Waiter) bool { return s.removeWaiter() != nil }

func (s *fakeShard) removeWaiter() (w *broker.Waiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w, s.waiter = s.waiter, nil
	return w
}

// payloadAt returns the test payload for an offset: the offset in decimal, repeated to fill size bytes.
func payloadAt(offset, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%07d", offset), size/7+1)[:size]
}

// clientWindow is the test client's flow-control window for one stream.
const clientWindow = 1 << 20

// fixture is one subscription to a fakeShard, delivered over a QUIC connection. It must run under memnet.Test.
type fixture struct {
	t      *testing.T
	shard  fakeShard
	sub    *Subscription
	events io.Reader // the client's end of the event stream
}

func newTestManager(spawn func(func()) bool) *Manager {
	return NewManager(Options{
		Pool: buf.NewPool(1 << 20), QueueMemory: budget.New(64 << 20), ReplayMemory: budget.New(64 << 20),
		ReadSlots: make(chan struct{}, 1), Go: spawn, Logger: zap.NewNop(), PeerLogger: zap.NewNop(),
		QueueBytes: 128 << 20, WriteBytes: 64 << 10, EventsPerFrame: 64, BytesPerFrame: 256 << 10,
		MaxRecordBytes: 12 << 20, MaxDecodedBytes: 1 << 16,
	})
}

// newFixture returns a fixture whose subscription begins at offset 0 and has not been started.
func newFixture(t *testing.T, durable bool, queueCapacity int) *fixture {
	t.Helper()
	ca, alpn := testcert.NewCA(), []string{"test"}
	conf := &quic.Config{
		HandshakeIdleTimeout: time.Minute, MaxIdleTimeout: time.Minute, InitialConnectionReceiveWindow: 8 * clientWindow,
		InitialStreamReceiveWindow: clientWindow, MaxStreamReceiveWindow: clientWindow,
	}
	serverTLS := &tls.Config{Certificates: []tls.Certificate{ca.Server().TLS}, NextProtos: alpn}
	newEndpoint := func() *quic.Transport {
		socket, err := memnet.Of(t).ListenPacket(t.Context(), "udp", ":0")
		must(t, err)
		endpoint := &quic.Transport{Conn: socket}
		t.Cleanup(func() { _, _ = endpoint.Close(), socket.Close() })
		return endpoint
	}
	listener, err := newEndpoint().Listen(serverTLS, conf)
	must(t, err)
	client, err := newEndpoint().Dial(t.Context(), listener.Addr(),
		&tls.Config{RootCAs: ca.Pool(), NextProtos: alpn}, conf)
	must(t, err)
	server, err := listener.Accept(t.Context())
	must(t, err)
	out, err := server.OpenUniStream()
	must(t, err)
	must(t, out.TryWriteAll([]byte{0})) // announces the stream to the client
	in, err := client.AcceptUniStream(t.Context())
	must(t, err)
	must(t, in.SetReadDeadline(time.Now().Add(2*time.Minute)))
	_, err = io.ReadFull(in, make([]byte, 1))
	must(t, err)

	var wg sync.WaitGroup
	m := newTestManager(func(f func()) bool { wg.Go(f); return true })
	f := &fixture{t: t, events: in}
	f.sub = m.NewSubscription(out, 0, Params{
		Conn: transport.QUIC(server), Topic: &metadata.Topic{Tenant: "t1", Durable: durable}, Shard: &f.shard,
		Flags: wire.FlagOffsets, Capacity: queueCapacity, OnClose: func() {},
	})
	t.Cleanup(func() {
		f.sub.Close()
		_, _, _ = server.CloseWithError(0, ""), client.CloseWithError(0, ""), listener.Close()
		wg.Wait()
		testutil.Eventually(t, "hubs and memory are released", func() bool { return m.Stats() == Stats{} })
	})
	return f
}

// startLive starts the subscription and waits until it is live and idle.
func (f *fixture) startLive() {
	f.sub.Start()
	f.waitFor("the subscription is live", func() bool { return f.sub.state == Live && !f.sub.running })
}

// waitFor polls cond with the subscription's lock held until it returns true.
func (f *fixture) waitFor(desc string, cond func() bool) {
	f.t.Helper()
	testutil.Eventually(f.t, desc, func() bool {
		f.sub.mu.Lock()
		defer f.sub.mu.Unlock()
		return cond()
	})
}

// publish commits n records of size bytes atomically and then wakes the hub.
func (f *fixture) publish(n, size int) {
	s := &f.shard
	var batches [][]byte
	for offset := int(s.Bounds().HighWatermark); len(batches) < n; offset++ {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{BaseOffset: int64(offset)})
		b.Append(1, nil, payloadAt(offset, size))
		batch, err := b.Build()
		must(f.t, err)
		if s.hasEvent != nil && !s.hasEvent(offset) {
			batch = recordbatch.Empty(int64(offset), 1, 0)
		}
		batches = append(batches, batch)
	}
	s.mu.Lock()
	s.batches = append(s.batches, batches...)
	s.mu.Unlock()
	if w := s.removeWaiter(); w != nil {
		w.Notify(nil)
	}
}

// expectEvents reads the events with offsets [start, end) and checks their payloads. The payload sizes cycle through
// sizes.
func (f *fixture) expectEvents(start, end int, sizes ...int) {
	f.t.Helper()
	for want := start; want < end; {
		h, payload, err := wire.ReadFrame(f.events, nil, wire.DefaultMaxFrameBytes)
		must(f.t, err)
		batch, err := wire.ParseEventBatch(h.Flags, payload)
		must(f.t, err)
		for ev := range batch.All() {
			if ev.Offset != uint64(want) || !bytes.Equal(ev.Payload, payloadAt(want, sizes[want%len(sizes)])) {
				f.t.Fatalf("got event %d with payload %.20q, want event %d", ev.Offset, ev.Payload, want)
			}
			want++
		}
	}
}

// expectDropped checks the number of records that the subscription has dropped.
func (f *fixture) expectDropped(want int) {
	f.t.Helper()
	if got := f.sub.Status().Dropped; got != uint64(want) {
		f.t.Errorf("dropped %d records, want %d", got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
