package felixproto

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// A client that does not read its large responses must not exhaust memory or starve other clients.
func TestUnreadResponsesStayWithinBudget(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		const streams, size = 20, 1 << 20
		r := newTestServer(t, testOptions{server: func(o *Options) {
			o.memoryBytes = 32 << 20 // 8 MiB for frames
		}})
		r.createStream("demo", 1, true)
		c := r.connect()
		publishRecords(c, "demo", 0, 4, size)
		read := &wire.StreamRead{StreamScope: scope("demo"), RequestID: 1}
		peak := 0
		for range streams {
			c.open("admin").send(read)
			peak = max(peak, r.pendingResponseBytes())
		}
		healthy, start := r.connect().open("admin"), time.Now()
		for range 3 {
			healthy.send(read)
			if page := expect[*wire.StreamRecords](healthy); len(page.Records) == 0 ||
				page.NextOffset != uint64(len(page.Records)) {
				t.Errorf("got %d records and next offset %d", len(page.Records), page.NextOffset)
			}
			peak = max(peak, r.pendingResponseBytes())
		}
		// Each of the three reads may wait for one stalled stream to be reset, but not for all of them.
		window := r.server.opts.frameStallWindow
		if got := time.Since(start); got < window || got > 3*2*window {
			t.Errorf("the healthy client waited for %v", got)
		}
		if limit := int(r.server.opts.memoryBytes/4) + 6*size; peak > limit { // the oldest reservation may exceed the limit
			t.Errorf("%d response bytes were pending, want at most %d", peak, limit)
		}
		must(t, c.q.CloseWithError(0, ""))
		testutil.Eventually(t, "frame memory is released", func() bool { return r.server.frameMemory.Used() == 0 })
	})
}

// Small responses must not accumulate without limit when flow control allows them but the client acknowledges no
// packets.
func TestResponseBufferIsLimitedUnderPacketLoss(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		testutil.RequireQUIC(t)
		r := newTestServer(t, testOptions{})
		r.createStream("demo", 30, true) // many shards make the response much larger than the request
		s := r.connect().open("admin")
		memnet.Of(t).DropPackets(func(from string, _ int) bool { return from == r.addr.String() })
		go func() {
			ask := wire.AppendMessage(nil, &wire.ShardOwners{
				Kind: wire.KindStream, TenantID: "t1", Namespace: "default", Name: "demo", RequestID: 1,
			})
			for { // until the connection closes
				if _, err := s.q.Write(ask); err != nil {
					return
				}
			}
		}()
		testutil.Eventually(t, "the response buffer fills",
			func() bool { return r.pendingResponseBytes() >= maxPendingBytes })
		if n := r.pendingResponseBytes(); n > maxPendingBytes+smallResponseBytes {
			t.Errorf("%d bytes are held", n)
		}
		must(t, s.c.q.CloseWithError(0, ""))
		testutil.Eventually(t, "pending responses are discarded", func() bool { return r.pendingResponseBytes() == 0 })
	})
}

// The request's memory must be released before the response's is reserved, or the response waits for its own request.
func TestLargeRequestWithLargeResponseDoesNotDeadlock(t *testing.T) {
	testutil.SlowWithRace(t)
	const size = 1 << 20
	r := newTestServer(t, testOptions{server: func(o *Options) { o.memoryBytes = 32 << 20 }}) // 2 MiB of frame memory per connection
	r.createStream("demo", 1, true)
	at := scope("demo")
	entity := bytes.Repeat([]byte("e"), smallFrameBytes-100) // exceeds smallFrameBytes in base64
	s := r.connect().open("admin")
	s.send(&wire.Commit{
		StreamScope: at, EntityKey: entity, Event: []byte("x"),
		Changes: []wire.Change{{Op: wire.ChangePut, Key: "k", Value: make([]byte, size)}},
	})
	expect[*wire.CommitOK](s)
	const pipelined = 3 // more than smallFrameBytes follow the first request
	s.write(bytes.Repeat(wire.AppendMessage(nil, &wire.StateGet{StreamScope: at, EntityKey: entity, Key: "k"}), pipelined))
	for range pipelined {
		if v := expect[*wire.StateValue](s); len(v.Value) != size {
			t.Errorf("a value of %d bytes, want %d", len(v.Value), size)
		}
	}
}

// Small state values and empty pages are served even when the frame memory is exhausted.
func TestSmallResponsesBypassMemoryPool(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	at := scope("demo")
	s := r.connect().open("admin")
	s.send(&wire.Commit{
		StreamScope: at, EntityKey: []byte("e"), Event: []byte("x"),
		Changes: []wire.Change{{Op: wire.ChangePut, Key: "k", Value: []byte("v")}},
	})
	expect[*wire.CommitOK](s)
	r.exhaustFrameMemory()
	s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: "k"})
	if v := expect[*wire.StateValue](s); string(v.Value) != "v" {
		t.Errorf("the value is %q", v.Value)
	}
	s.send(&wire.StreamRead{StreamScope: at, From: 1})
	if page := expect[*wire.StreamRecords](s); len(page.Records) != 0 || page.NextOffset != 1 {
		t.Errorf("at the end: %+v", page)
	}
}

func TestOwnersOfManyShardsWaitForMemory(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("wide", 500, true)
	all := &budget.Reservation{Owner: budget.Owner{Tenant: "t2"}}
	r.server.frameMemory.Resize(all, r.server.opts.memoryBytes)
	s := r.connect().open("admin")
	s.send(&wire.ShardOwners{Kind: wire.KindStream, TenantID: "t1", Namespace: "default", Name: "wide"})
	testutil.Eventually(t, "the response waits", func() bool { return r.server.frameMemory.Waiting() == 1 })
	r.server.frameMemory.Release(all)
	if got := len(expect[*wire.ShardOwnersView](s).Owners); got != 500 {
		t.Errorf("got %d owners", got)
	}
}

// The frame fits in the free memory, but its decoded changes do not.
func TestCommitWithManyChangesWaitsForMemory(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	most := &budget.Reservation{Owner: budget.Owner{Tenant: "t2"}}
	r.server.frameMemory.Resize(most, r.server.opts.memoryBytes/4-1<<20)
	s := r.connect().open("admin")
	s.send(&wire.Commit{
		StreamScope: scope("demo"), EntityKey: []byte("e"), Event: []byte("x"),
		Changes: slices.Repeat([]wire.Change{{Op: wire.ChangeDelete, Key: "k"}}, 10_000),
	})
	testutil.Eventually(t, "the request waits", func() bool { return r.server.frameMemory.Waiting() == 1 })
	r.server.frameMemory.Release(most)
	expect[*wire.CommitOK](s)
}
