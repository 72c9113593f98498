package broker

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// producerIDMetadata is a stubMetadata that can allocate blocks of producer IDs.
type producerIDMetadata struct {
	*stubMetadata
	next int64
}

func (m *producerIDMetadata) Propose(_ context.Context, cmd metadata.Command) (metadata.Result, error) {
	ask, ok := cmd.(metadata.AllocateProducerIDs)
	if !ok {
		return metadata.Result{}, errors.New("not implemented")
	}
	first := m.next
	m.next += int64(ask.Count)
	return metadata.Result{First: first}, nil
}

// producerID builds a native producer ID with serial number n that is owned by caller.
func producerID(caller *Caller, n uint64) uint64 {
	return uint64(log.NativeProducer) | ownerHash(caller)<<serialBits | n
}

func TestProducerBelongsToItsPrincipal(t *testing.T) {
	meta := newStubMetadata()
	tb := newTestBroker(t, meta, vfstest.NewMem(), log.SyncPeriodic, func(o *Options) {
		o.Metadata = &producerIDMetadata{stubMetadata: meta}
	})
	s := tb.shard(t, meta.addStream(t, "t", "s", true, 1), 0)
	callers := []*Caller{testCaller, {Tenant: "t", Principal: "other"}, {Tenant: "tt", Principal: "ester"}}
	seen := map[uint64]bool{}
	for i, c := range callers {
		for range 2 {
			id, err := tb.b.ProducerIDs().AllocateNativeProducer(t.Context(), c)
			if err != nil || id>>62 != 1 || seen[id] {
				t.Fatalf("%x, %v", id, err)
			}
			seen[id] = true
			for k, other := range callers {
				if ownsProducer(other, id) != (i == k) {
					t.Errorf("id %x of caller %d: wrong ownership result for caller %d", id, i, k)
				}
			}
		}
	}
	if ownsProducer(nil, producerID(testCaller, 1)) || ownsProducer(testCaller, producerID(testCaller, 1)|1<<63) {
		t.Error("ownsProducer accepted a nil caller or a malformed id")
	}
	foreign := producerID(callers[1], 3)
	if r := tb.publishIdempotent(t, s, foreign, 0, "x"); sequenceErrorText(r.Err) != "unknown_producer" ||
		s.Bounds().End != 0 {
		t.Errorf("publish with another principal's id: %+v", r)
	}
	// Kafka clients cannot use native producer IDs.
	raw := nativeBatch(t, tb.pool, "x")
	b := raw.Bytes()
	recordbatch.SetProducer(b, recordbatch.Producer{ID: int64(producerID(testCaller, 1))})
	recordbatch.SetTimestamps(b, time.Now().UnixMilli(), false)
	recordbatch.UpdateCRC(b)
	if _, err := s.Append(AppendInput{Records: b, Owner: raw}); !errors.Is(err, ErrNativeProducer) {
		t.Errorf("through Kafka: %v", err)
	}
	raw.Release()
}

func TestOnlyTheFirstBlockOfProducerIDsFollowsASkip(t *testing.T) {
	p := &ProducerIDs{metadata: newAdminFixture(t, nil).b.opts.Metadata, skip: MaxProducerIDSkip}
	for i := range int64(2 * producerIDBlockSize) {
		if id, err := p.AllocateProducerID(t.Context()); err != nil || id != MaxProducerIDSkip+i {
			t.Fatalf("allocation %d returned %d, %v", i, id, err)
		}
	}
}

func TestProducerIDsAreNeverRepeated(t *testing.T) {
	f := newAdminFixture(t, nil)
	const workers, each = 8, 700 // several blocks
	var mu sync.Mutex
	seen := map[int64]bool{}
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for range each {
				id, err := f.b.ProducerIDs().AllocateProducerID(t.Context())
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				if seen[id] {
					t.Errorf("id %d was allocated twice", id)
				}
				seen[id] = true
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	if next := f.b.Image().NextProducerID(); next != 6000 {
		t.Errorf("reserved %d ids for %d allocations, want 6000", next, workers*each)
	}
	other := &ProducerIDs{metadata: f.b.opts.Metadata} // a second node of the cluster
	if id, err := other.AllocateProducerID(t.Context()); err != nil || seen[id] {
		t.Errorf("second node allocated id %d, %v; want an unused id", id, err)
	}
}

// A mirror copies the producer IDs of its source, which a local producer must not get too.
func TestReservedProducerIDsAreDiscardedOnceTheClusterSkipsThem(t *testing.T) {
	c := &testCluster{stubMetadata: newStubMetadata()}
	p := &ProducerIDs{metadata: c}
	next := func(want int64) {
		t.Helper()
		if id, err := p.AllocateProducerID(t.Context()); err != nil || id != want {
			t.Errorf("got %d, %v; want %d", id, err, want)
		}
	}
	next(0)
	c.update(func(b *metadata.Builder) { b.SetNextProducerID(metadata.MinRandomProducerID) })
	next(metadata.MinRandomProducerID)
	next(metadata.MinRandomProducerID + 1)
}

func TestSerialOfANativeProducerNeverOverflowsIntoItsOwner(t *testing.T) {
	const last = 1<<40 - 1
	p := &ProducerIDs{metadata: &producerIDMetadata{stubMetadata: newStubMetadata(), next: last}}
	id, err := p.AllocateNativeProducer(t.Context(), testCaller)
	if err != nil || ProducerSerial(int64(id)) != last || !ownsProducer(testCaller, id) {
		t.Errorf("the last serial yields %x, %v", id, err)
	}
	_, err = p.AllocateNativeProducer(t.Context(), testCaller)
	wantKind(t, "after the last serial", err, errcode.Internal)
}

func TestNoProducerIDIsIssuedFromAFailedReservation(t *testing.T) {
	type response struct {
		res metadata.Result
		err error
	}
	synctest.Test(t, func(t *testing.T) {
		responses, results := make(chan response), make(chan error)
		propose := func(context.Context, metadata.Command) (metadata.Result, error) {
			r := <-responses
			return r.res, r.err
		}
		p := &ProducerIDs{metadata: hookedMetadata{newStubMetadata(), propose}}
		for range 3 {
			go func() {
				_, err := p.AllocateNativeProducer(t.Context(), testCaller)
				results <- err
			}()
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := p.AllocateProducerID(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a caller that waits for another's reservation got %v, want the error of its context", err)
		}
		// Each failure reaches one caller, and the next caller tries again.
		responses <- response{err: controller.ErrUnknownOutcome}
		wantKind(t, "unknown outcome", <-results, errcode.QuorumTimeout)
		responses <- response{res: metadata.Result{Err: errcode.New(errcode.InvalidRequest, "rejected")}}
		wantKind(t, "rejection", <-results, errcode.InvalidRequest)
		responses <- response{}
		wantKind(t, "success", <-results, errcode.OK)
	})
}
