package goclient

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
)

func TestFireAndForget(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{ephemeral: true})
	r := s.subscribe(t, name, 0, fromLatest)
	p := s.publisher(t, name, client.PublisherOptions{Ack: client.AckNone, Guarantee: client.AtMostOnce})
	ack, err := p.Publish(timeoutContext(t), client.Record{Value: []byte("v")})
	if err != nil || ack.Offset != client.NoOffset {
		t.Errorf("got %+v, %v", ack, err)
	}
	if got := r.next(); got.value != "v" || got.offset != client.NoOffset {
		t.Errorf("got %+v", got)
	}
}

func TestEphemeralAckHasNoOffset(t *testing.T) {
	s := newNativeClient(t, shared)
	if got := s.publish(t, shared.createStream(t, streamConfig{ephemeral: true}), nil, "v"); got.offset != client.NoOffset {
		t.Errorf("got %+v", got)
	}
}

func TestAcknowledgedRecordIsReadable(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		for i := range int64(20) {
			if got := s.publish(t, name, nil, "v"); got.offset != i {
				t.Fatalf("record %d is at %+v", i, got)
			}
			if start, end := s.bounds(t, name, 0); start != 0 || end != i+1 {
				t.Fatalf("record %d was acknowledged, but start and end offsets are %d, %d", i, start, end)
			}
		}
	})
}

func TestKeySelectsShard(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{shards: 8})
		w := s.writer(t, name)
		var mu sync.Mutex
		var at []position
		for i := range 100 {
			w.send([]byte("one key"), fmt.Sprint(i), func(p position) {
				mu.Lock()
				defer mu.Unlock()
				at = append(at, p)
			})
		}
		w.flush()
		wantSequence(t, readN(s.subscribe(t, name, at[0].shard, fromEarliest), 100), 0)
		if got := s.publish(t, name, nil, "none"); got.shard != 0 {
			t.Errorf("without a key: %+v", got)
		}
		if got := s.publish(t, name, []byte{}, "empty"); got.shard != 3 { // the hash of the empty key is 3 modulo 8
			t.Errorf("with an empty key: %+v", got)
		}
	})
}

func TestShardOfMatchesServerRouting(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{shards: 7})
	c := s.c
	w := s.writer(t, name)
	for i := range 2000 {
		key := fmt.Appendf(nil, "key %d", i)
		want, err := c.ShardOf(timeoutContext(t), stream(name), key)
		must(t, err)
		w.send(key, fmt.Sprint(want), nil)
	}
	w.flush()
	total := 0
	for shard := range uint32(7) {
		_, end := s.bounds(t, name, shard)
		total += int(end)
		for _, r := range readN(s.subscribe(t, name, shard, fromEarliest), int(end)) {
			if r.value != fmt.Sprint(shard) {
				t.Fatalf("shard %d holds a record of shard %s", shard, r.value)
			}
		}
	}
	if total != 2000 {
		t.Errorf("%d records", total)
	}
}

func TestTenantQuotaThrottlesPublisher(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		f := newCluster(t, "FELIX_TENANT_PUBLISH_MSGS_PER_SEC=200")
		s = newClients(t, f)[s.name()]
		name := f.createStream(t, streamConfig{})
		w := s.writer(t, name)
		const n = 600
		began := time.Now()
		for i := range n {
			w.send(nil, fmt.Sprint(i), nil)
		}
		w.flush()
		s.publish(t, name, nil, fmt.Sprint(n)) // waits for the throttling of the earlier records
		if took := time.Since(began); took < time.Second {
			t.Errorf("%d records took %s, want at least 1s at 200 per second with a 1s burst", n+1, took)
		}
		wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), n+1), 0)
	})
}

func TestAcksArriveInOrder(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		w := s.writer(t, name)
		const n = 1000
		acks := make(chan position, n)
		for i := range n {
			w.send(nil, fmt.Sprint(i), func(p position) { acks <- p })
		}
		w.flush()
		for i := range int64(n) {
			if got := <-acks; got.offset != i {
				t.Fatalf("ack %d has offset %d", i, got.offset)
			}
		}
	})
}

func TestPipelinedPublishesKeepOrder(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		r := s.subscribe(t, name, 0, fromLatest)
		w := s.writer(t, name)
		const n = 10_000
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := range n {
				w.send(nil, fmt.Sprint(i), nil)
			}
		})
		wantSequence(t, readN(r, n), 0)
		wg.Wait()
		w.flush()
	})
}

func TestPublishBatch(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		live := s.subscribe(t, name, 0, fromLatest)
		values := make([]string, 64)
		for i := range values {
			values[i] = fmt.Sprint(i)
		}
		if got := s.publish(t, name, nil, values...); got.offset != 0 {
			t.Errorf("got %+v", got)
		}
		wantSequence(t, readN(live, 64), 0)
		wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), 64), 0)
	})
}

func TestStreamsHaveIndependentOffsets(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		names := []string{shared.createStream(t, streamConfig{}), shared.createStream(t, streamConfig{})}
		writers := []writer{s.writer(t, names[0]), s.writer(t, names[1])}
		for i := range 200 {
			writers[i%2].send(nil, fmt.Sprint(i/2), nil)
		}
		for i, name := range names {
			writers[i].flush()
			wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), 100), 0)
		}
	})
}
