package client

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// Removing batches one at a time copies O(n) queue entries in total.
func TestQueueRemovalIsAmortized(t *testing.T) {
	const n = 10_000
	sw := newTestWriter(PublisherOptions{Ack: AckMessage})
	for range n {
		sw.mustAdd([]byte{0}, nil)
	}
	moved := 0
	for left := n; left > 0; left-- {
		sw.queue[0].state, sw.sent = batchDone, 1
		sw.removeDoneLocked()
		if len(sw.queue) != left-1 || sw.sent != 0 {
			t.Fatalf("%d batches are left, want %d", len(sw.queue), left-1)
		}
		if sw.head == 0 {
			moved += len(sw.queue)
		}
		for _, b := range sw.backing[:sw.head] {
			if b != nil {
				t.Fatal("a removed batch is still referenced")
			}
		}
	}
	if moved > 2*n {
		t.Errorf("copied %d entries to remove %d batches", moved, n)
	}
}

// A record does not join an old batch, whose deadline it would inherit.
func TestRecordDoesNotJoinOldBatch(t *testing.T) {
	sw := newTestWriter(PublisherOptions{DeliveryTimeout: time.Hour})
	sw.mustAdd([]byte{0}, nil)
	sw.mustAdd([]byte{2}, nil)
	if len(sw.queue) != 1 {
		t.Fatalf("%d batches", len(sw.queue))
	}
	sw.queue[0].enqueuedAt = sw.queue[0].enqueuedAt.Add(-50 * time.Minute)
	sw.mustAdd([]byte{4}, nil)
	if len(sw.queue) != 2 || sw.queue[0].count != 2 {
		t.Errorf("%d batches, the first with %d records", len(sw.queue), sw.queue[0].count)
	}
}

// The not_found grace period starts at the first such error, not when the record was enqueued.
func TestNotFoundGraceAfterOutage(t *testing.T) {
	sw := newTestWriter(PublisherOptions{})
	sw.mustAdd([]byte{0}, nil)
	sw.queue[0].enqueuedAt = sw.queue[0].enqueuedAt.Add(-time.Minute)
	sw.handleStreamError(ErrNotFound)
	if len(sw.queue) != 1 {
		t.Error("the batch failed on the first not_found")
	}
}

// The free list limit applies to all of a publisher's writers together.
func TestFreeListLimit(t *testing.T) {
	first := newTestWriter(PublisherOptions{MaxBatchBytes: 1 << 20})
	for range 50 {
		sw := testWriter{shardWriter: newShardWriter(first.p, 0)}
		sw.mustAdd(make([]byte, 1<<20-lengthPrefixBytes), nil)
		sw.queue[0].state, sw.sent = batchDone, 1
		sw.removeDoneLocked()
	}
	if got := first.p.freeBytes.Load(); got == 0 || got > maxFreeBytes {
		t.Errorf("free lists hold %d bytes", got)
	}
}

// The size estimate for JSON publishes is never below the actual frame size.
func TestJSONFrameSizeEstimate(t *testing.T) {
	const largest = 12_000_000
	for _, tc := range []struct {
		name    string
		key     int // bytes
		stream  string
		values  []int // bytes each
		batches int
	}{
		{"empty", 0, "s", []int{0, 0, 0}, 1},
		{"short", 1, "s", []int{1, 2, 3, 4, 5}, 1},
		{"largest", 60_000, "s", []int{largest}, 1},
		{"together", 65_535, "s", []int{6_000_000, 6_000_000, 6_000_000, 300_000}, 2},
		{"names", 10, strings.Repeat("\x01", 65_535), []int{100}, 1},
		{"many", 0, "s", make([]int, 10_000), 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			sw := newTestWriter(PublisherOptions{MaxBatchBytes: 1 << 30, MaxBufferedBytes: 1 << 30, Partitioner: Murmur2})
			sw.supportsExplicitShard, sw.p.stream.Name = true, tc.stream
			key := make([]byte, tc.key)
			for _, n := range tc.values {
				size := n + lengthPrefixBytes
				if !sw.p.fits(key, size, 1, true) {
					t.Fatalf("a record of %d bytes does not fit", n)
				}
				if err := sw.p.budget.acquire(context.Background(), context.Background(), sw.p.budget.cost(key, size),
					false); err != nil {
					t.Fatal(err)
				}
				sw.add(key, make([]byte, n), true, size, promise{})
			}
			if len(sw.queue) != tc.batches {
				t.Fatalf("%d batches, want %d", len(sw.queue), tc.batches)
			}
			for _, b := range sw.queue {
				frame := sw.appendFrameLocked(nil, b)
				bound := wire.DefaultMaxFrameBytes - sw.p.maxJSONPayloadBytes(key) + jsonBytes(len(b.encoded), b.count)
				if n := len(frame) - wire.HeaderSize; n > bound || n > wire.DefaultMaxFrameBytes {
					t.Errorf("frame has %d bytes, estimated %d", n, bound)
				}
				m, err := wire.ParseRequest(frame[wire.HeaderSize:])
				p, ok := m.(*wire.PublishIdempotent)
				if err != nil || !ok || p.Payloads.Count() != b.count || p.Shard != wire.Some(sw.shard) ||
					len(p.Key) != tc.key || p.Key == nil {
					t.Errorf("%T, %v", m, err)
				}
			}
		})
	}
}
