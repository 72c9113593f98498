package kafkaproto

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// stubShard discards appends and always returns the same batch, so that benchmarks measure only this package.
type stubShard struct {
	fakeShard
	chunk broker.Chunk
}

func (s *stubShard) Append(broker.AppendInput) (broker.AppendResult, error) {
	return broker.AppendResult{Base: 5, Next: 6, AppendTime: -1, Records: 1}, nil
}

func (*stubShard) CountDelivered(int) {}

func (s *stubShard) Bounds() broker.Bounds {
	return broker.Bounds{LastStable: 6, HighWatermark: 6, End: 6, Epoch: 3}
}

func (s *stubShard) Wait(w *broker.Waiter) (bool, error) { return w.Until > 6, nil }

func (s *stubShard) Read(_ context.Context, _ ids.Offset, _ int, _ bool, dst []broker.Chunk) ([]broker.Chunk, int, error) {
	return append(dst, broker.Chunk{Data: s.chunk.Data, Ref: s.chunk.Ref.Retain()}), len(s.chunk.Data), nil
}

func (s *stubShard) Available(ids.Offset, int) int { return len(s.chunk.Data) }

// stubBackend returns the same stubShard for every partition.
type stubBackend struct {
	*fakeBackend
	stub *stubShard
}

func (n stubBackend) Shard(*metadata.Topic, int32) (shard, error) { return n.stub, nil }

// newBenchConn returns a server connection without a reader goroutine, for use with handleFrame. Its peer discards
// all responses.
func newBenchConn(tb testing.TB) *conn {
	tb.Helper()
	ref := buf.Wrap(makeBatch(tb, 1, make([]byte, 1024)))
	node := stubBackend{newFakeBackend(), &stubShard{chunk: broker.Chunk{Data: ref.Bytes(), Ref: ref}}}
	node.addTopic("default", "a", 1)
	srv, err := newServer(Options{Pool: buf.NewPool(1 << 20), Listener: Listener{Anonymous: &Caller{Tenant: testTenant}}}, node)
	if err != nil {
		tb.Fatal(err)
	}
	ln, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	far, err := new(net.Dialer).DialContext(tb.Context(), "tcp", ln.Addr().String())
	if err != nil {
		tb.Fatal(err)
	}
	near, err := ln.Accept()
	if err != nil {
		tb.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		sink := make([]byte, 64<<10)
		for {
			if _, err := far.Read(sink); err != nil {
				return
			}
		}
	})
	c := newConn(srv, &srv.opts.Listener, near, connlimit.IP(near.RemoteAddr()))
	tb.Cleanup(func() {
		ln.Close()
		c.close(io.EOF)
		far.Close()
		wg.Wait()
		srv.wg.Wait()
	})
	return c
}

// handleFrame handles one request as if c had just read it from the socket.
func handleFrame(c *conn, frame []byte) {
	ref := c.srv.opts.Pool.Get(len(frame))
	copy(ref.Bytes(), frame)
	c.handle(ref)
	ref.Release()
	c.srv.requestMemory.Release(&c.in.memory)
}

func BenchmarkHandleProduce(b *testing.B) { benchmarkProduce(b, newBenchConn(b)) }

func BenchmarkHandleProduceFromLibrdkafka(b *testing.B) {
	c := newBenchConn(b)
	c.setLibrary(librdkafka)
	benchmarkProduce(b, c)
}

func benchmarkProduce(b *testing.B, c *conn) {
	req := newProduceRequest("a", 0, makeBatch(b, 1, make([]byte, 1024)))
	req.Acks = 1
	frame := encode(req, 1)[sizeBytes:]
	b.ReportAllocs()
	b.SetBytes(int64(len(frame)))
	for b.Loop() {
		handleFrame(c, frame)
	}
}

func BenchmarkHandleFetch(b *testing.B) {
	c := newBenchConn(b)
	frame := encode(newFetchRequest("a", 0), 1)[sizeBytes:]
	b.ReportAllocs()
	for b.Loop() {
		handleFrame(c, frame)
	}
}

func BenchmarkFetchDecode(b *testing.B) {
	body := newFetchRequest("topic", 0, 1, 2, 3).AppendTo(nil)
	f := &fetchOp{api: &dataAPIs()[1], version: 12}
	b.ReportAllocs()
	for b.Loop() {
		if _, ok := f.decode(body); !ok {
			b.Fatal("decode failed")
		}
		f.resetParts()
		f.names = f.names[:0]
	}
}

func BenchmarkFetchEncode(b *testing.B) {
	chunk := broker.Chunk{Data: make([]byte, 1<<20)}
	f := &fetchOp{api: &dataAPIs()[1], version: 12}
	f.decode(newFetchRequest("topic", 0, 1, 2, 3).AppendTo(nil))
	for i := range f.parts {
		f.chunks = append(f.chunks, chunk)
		f.parts[i].firstChunk, f.parts[i].endChunk, f.parts[i].bytes = i, i+1, len(chunk.Data)
	}
	b.ReportAllocs()
	b.SetBytes(4 << 20)
	for b.Loop() {
		r := newResponse()
		r.begin(1, f.api, 12)
		f.encode(r)
		r.seal()
		r.release()
	}
}

func BenchmarkProduceDecode(b *testing.B) {
	req := newProduceRequest("topic", 0, makeBatch(b, 1, make([]byte, 1024)))
	body := req.AppendTo(nil)
	row := &dataAPIs()[0]
	p := &produceOp{api: row, version: 9}
	b.ReportAllocs()
	b.SetBytes(int64(len(body)))
	for b.Loop() {
		if _, ok := p.decode(body, unlimited); !ok {
			b.Fatal("decode failed")
		}
		p.topics, p.parts, p.names = p.topics[:0], p.parts[:0], p.names[:0]
	}
}

func BenchmarkProduceEncode(b *testing.B) {
	p := &produceOp{api: &dataAPIs()[0], version: 9}
	p.decode(newProduceRequest("topic", 0, makeBatch(b, 1, nil)).AppendTo(nil), unlimited)
	r := newResponse()
	b.ReportAllocs()
	for b.Loop() {
		r.head = r.head[:0]
		r.begin(1, p.api, 9)
		r.head = p.encode(r.head)
		r.seal()
	}
	r.head = r.head[:0]
	r.release()
}
