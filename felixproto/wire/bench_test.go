package wire

import (
	"bytes"
	"fmt"
	"testing"
)

// benchShapes lists the payload counts and sizes to benchmark.
var benchShapes = []struct {
	count, size int
}{{1, 100}, {100, 100}, {64, 1024}, {1, 64 << 10}}

// benchPublish returns a binary publish frame with count payloads of size bytes.
func benchPublish(tb testing.TB, count, size int) []byte {
	payloads := make([][]byte, count)
	for i := range payloads {
		payloads[i] = make([]byte, size)
	}
	frame, err := AppendBinaryPublish(nil, &BinaryPublish{
		RequestID: 7, Ack: AckPerBatch, Key: []byte("customer-42"), TenantID: []byte("t1"), Namespace: []byte("default"),
		Stream: []byte("demo"), Payloads: MakePayloads(payloads...),
	})
	if err != nil {
		tb.Fatal(err)
	}
	return frame
}

// benchEach runs a sub-benchmark for each entry of benchShapes.
func benchEach(b *testing.B, run func(b *testing.B, count, size int)) {
	for _, s := range benchShapes {
		b.Run(fmt.Sprintf("%dx%d", s.count, s.size), func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(int64(s.count * s.size))
			run(b, s.count, s.size)
		})
	}
}

// BenchmarkParsePublish measures parsing a publish frame and routing its key.
func BenchmarkParsePublish(b *testing.B) {
	benchEach(b, func(b *testing.B, count, size int) {
		frame := benchPublish(b, count, size)
		for b.Loop() {
			h, err := ParseHeader(frame, DefaultMaxFrameBytes)
			if err != nil {
				b.Fatal(err)
			}
			p, err := ParseBinaryPublish(h.Flags, frame[HeaderSize:])
			if err != nil || ShardOf(p.Key, 16, MappingModulo) != 6 {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkAppendPublish(b *testing.B) {
	benchEach(b, func(b *testing.B, count, size int) {
		frame := benchPublish(b, count, size)
		p, err := ParseBinaryPublish(0x0049, frame[HeaderSize:])
		if err != nil {
			b.Fatal(err)
		}
		var dst []byte
		for b.Loop() {
			if dst, err = AppendBinaryPublish(dst[:0], &p); err != nil {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkPayloads(b *testing.B) {
	benchEach(b, func(b *testing.B, count, size int) {
		p, err := ParseBinaryPublish(0x0049, benchPublish(b, count, size)[HeaderSize:])
		if err != nil {
			b.Fatal(err)
		}
		n := 0
		for b.Loop() {
			for payload := range p.Payloads.All() {
				n += len(payload)
			}
		}
		if n == 0 {
			b.Fatal("nothing")
		}
	})
}

// BenchmarkAppendEventHead measures building an event frame header for existing payloads.
func BenchmarkAppendEventHead(b *testing.B) {
	benchEach(b, func(b *testing.B, count, size int) {
		p, err := ParseBinaryPublish(0x0049, benchPublish(b, count, size)[HeaderSize:])
		if err != nil {
			b.Fatal(err)
		}
		var dst []byte
		head := EventHead{Flags: FlagOffsets}
		for b.Loop() {
			head.BaseOffset++
			dst = AppendEventHead(dst[:0], &head, p.Payloads)
		}
	})
}

func BenchmarkParseEvents(b *testing.B) {
	for _, flags := range []Flags{
		FlagSharedEventBatch | FlagOffsets, FlagSharedEventBatch | FlagOffsets | FlagTimestamps,
	} {
		b.Run(flags.String(), func(b *testing.B) {
			benchEach(b, func(b *testing.B, count, size int) {
				payloads := make([][]byte, count)
				for i := range payloads {
					payloads[i] = make([]byte, size)
				}
				frame := AppendEventBatch(nil, &EventHead{Flags: flags}, 1, MakePayloads(payloads...))
				n := 0
				for b.Loop() {
					e, err := ParseEventBatch(flags, frame[HeaderSize:])
					if err != nil {
						b.Fatal(err)
					}
					for ev := range e.All() {
						n += len(ev.Payload)
					}
				}
				if n == 0 {
					b.Fatal("nothing")
				}
			})
		})
	}
}

func BenchmarkPublishAck(b *testing.B) {
	b.ReportAllocs()
	ack := PublishAck{RequestID: 7, Offset: Some[uint64](42)}
	var dst []byte
	for b.Loop() {
		dst = AppendPublishAck(dst[:0], &ack, KnownFlags)
		if a, err := ParsePublishAck(0x1010, dst[HeaderSize:]); err != nil || a.RequestID != 7 {
			b.Fatal(err)
		}
	}
}

func BenchmarkReadFrame(b *testing.B) {
	benchEach(b, func(b *testing.B, count, size int) {
		frame := benchPublish(b, count, size)
		r := bytes.NewReader(nil)
		var buf []byte
		for b.Loop() {
			r.Reset(frame)
			var err error
			if _, buf, err = ReadFrame(r, buf, DefaultMaxFrameBytes); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// benchMessages are the JSON requests on the hot path, which are sent once per operation.
var benchMessages = []Message{
	&CacheGet{CacheScope: cacheScope, Key: "user:42", RequestID: Some[uint64](1)},
	&CachePut{CacheScope: cacheScope, Key: "user:42", Value: make([]byte, 1024), RequestID: Some[uint64](1)},
	&CounterAdd{CacheScope: cacheScope, Key: "user:42", Delta: -1, RequestID: 1},
	&GroupPoll{
		GroupScope: GroupScope{StreamScope: scope, Group: "workers", RequestID: 1}, MaxRecords: 32, WaitMillis: 5000,
	},
}

func BenchmarkParseRequest(b *testing.B) {
	for _, m := range benchMessages {
		b.Run(TypeOf(m), func(b *testing.B) {
			payload := AppendMessage(nil, m)[HeaderSize:]
			b.ReportAllocs()
			b.SetBytes(int64(len(payload)))
			for b.Loop() {
				if _, err := ParseRequest(payload); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func BenchmarkAppendMessage(b *testing.B) {
	for _, m := range []Message{
		&CacheValue{CacheScope: cacheScope, Key: "user:42", Value: make([]byte, 1024), RequestID: Some[uint64](1)},
		&CacheOK{RequestID: 1},
		&PublishOK{RequestID: 1, Offset: Some[uint64](42)},
	} {
		b.Run(TypeOf(m), func(b *testing.B) {
			b.ReportAllocs()
			var dst []byte
			for b.Loop() {
				dst = AppendMessage(dst[:0], m)
			}
		})
	}
}
