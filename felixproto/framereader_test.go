package felixproto

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/iotest"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/testutil"
)

// Clients that stall in the middle of maximum-size frames must not block other clients' large frames.
func TestIncompleteFramesReserveOnlyReceivedBytes(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{server: func(o *Options) {
		o.memoryBytes, o.MaxFrame = 64<<20, 4<<20
	}})
	r.createStream("demo", 1, true)
	for range 4 {
		s := r.connect().open("admin")
		s.write(wire.AppendHeader(nil, wire.Header{Flags: wire.FlagPublishBatch, Length: 4 << 20}))
		s.write(make([]byte, 200<<10))
	}
	testutil.Eventually(t, "the frames are buffered", func() bool { return r.server.frameMemory.Used() >= 4*200<<10 })
	if held := r.server.frameMemory.Used(); held > 4*512<<10 {
		t.Errorf("%d bytes reserved for four frames that each sent 200 KiB", held)
	}
	healthy := r.connect().open("admin")
	for i := range 8 {
		healthy.publish(uint64(i), "demo", paddedPayload(i, 3<<20))
		if a := healthy.ack(); a.Failed || a.RequestID != uint64(i) {
			t.Fatalf("ack %d: %+v", i, a)
		}
	}
}

// Frames that do not fit in memory together are read one after another.
func TestConcurrentLargeFramesExceedingBudget(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{server: func(o *Options) { o.memoryBytes = 16 << 20 }})
	r.createStream("demo", 1, true)
	const n = 16
	var all []*testStream
	for i := range n {
		s := r.connect().open("admin")
		all = append(all, s)
		go s.publish(uint64(i), "demo", paddedPayload(i, 1<<20))
	}
	for i, s := range all {
		if a := s.ack(); a.Failed || a.RequestID != uint64(i) {
			t.Errorf("ack %d: %+v", i, a)
		}
	}
	testutil.Eventually(t, "frame memory is released", func() bool { return r.server.frameMemory.Used() == 0 })
}

// FuzzFrameReader checks that frameReader agrees with wire.ReadFrame and uses memory proportional to the bytes
// received.
func FuzzFrameReader(f *testing.F) {
	auth := wire.AppendMessage(nil, &wire.Auth{TenantID: "t1", Token: "x"})
	publish, err := wire.AppendBinaryPublish(nil,
		&wire.BinaryPublish{
			TenantID: []byte("t1"), Namespace: []byte("n"), Stream: []byte("s"),
			Payloads: wire.MakePayloads(make([]byte, 5000)),
		})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(append(bytes.Clone(auth), publish...), true)
	f.Add(append(bytes.Clone(publish), auth[:20]...), false)
	f.Add(wire.AppendHeader(nil, wire.Header{Length: 1 << 31}), false)
	const maxPayload = 1 << 20
	f.Fuzz(func(t *testing.T, input []byte, slowly bool) {
		pool := buf.NewPool(1 << 20)
		var from io.Reader = bytes.NewReader(input)
		if slowly {
			from = iotest.OneByteReader(from)
		}
		memory := budget.NewPool(budget.New(1<<30), budget.PoolOptions{})
		in := frameReader{
			src: from, pool: pool, memory: memory, setDeadline: func(time.Time) {},
			newReservation: func() *budget.Reservation { return new(budget.Reservation) },
		}
		plain := bytes.NewReader(input)
		for {
			h, payload, err := in.next(t.Context(), maxPayload)
			wantHeader, want, wantErr := wire.ReadFrame(plain, nil, maxPayload)
			if (err == nil) != (wantErr == nil) || errors.Is(err, io.EOF) != errors.Is(wantErr, io.EOF) {
				t.Fatalf("got %v, want %v", err, wantErr)
			}
			if in.ref != nil && in.ref.Cap() > max(4*len(input), 2*initialBufferBytes) {
				t.Fatalf("buffer has %d bytes for %d bytes of input", in.ref.Cap(), len(input))
			}
			if err != nil {
				break
			}
			if h != wantHeader || !bytes.Equal(payload, want) {
				t.Fatalf("got %v %x, want %v %x", h, payload, wantHeader, want)
			}
		}
		if held := memory.Used(); in.ref != nil && held > max(int64(in.ref.Cap()), smallFrameBytes) {
			t.Fatalf("%d bytes reserved for a buffer of %d", held, in.ref.Cap())
		}
		in.close()
		if memory.Used() != 0 {
			t.Fatalf("%d bytes still reserved after close", memory.Used())
		}
	})
}
