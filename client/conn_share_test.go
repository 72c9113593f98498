package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

func TestOnlyIdleConsumersLoseTheirConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			s         connShares
			requestID uint64
		)
		poll := func(shard uint32) int {
			requestID++
			scope := wire.GroupScope{Shard: shard, RequestID: requestID}
			index, release := s.forRequest(&wire.GroupPoll{GroupScope: scope, Consumer: wire.Some("worker")})
			release()
			return index
		}
		for shard := range uint32(lastingStreamsPerConn) {
			poll(shard)
		}
		const active = lastingStreamsPerConn
		for range 3 {
			if index := poll(active); index != 1 {
				t.Fatalf("the active consumer is on connection %d, want 1", index)
			}
			time.Sleep(consumerIdleTimeout / 2)
		}
		if added, kept := poll(active+1), poll(active); added != 0 || kept != 1 || len(s.consumers) != 2 {
			t.Errorf("of %d consumers, the new one is on connection %d, and the active one on %d", len(s.consumers), added, kept)
		}
	})
}

func TestConnectionTakesMoreConsumersIfTheyAreIdleButNotMoreThanCanReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s connShares
		for shard := range uint32(4 * lastingStreamsPerConn) {
			if index := s.forConsumer(namedConsumer{shard: shard}); index != int(shard/consumersPerConn) {
				t.Fatalf("consumer %d is on connection %d", shard, index)
			}
			time.Sleep(10 * time.Second)
		}
		before := s.streams[0]
		for range 2 {
			s.forConsumer(namedConsumer{shard: 0})
		}
		if s.streams[0] != before+1 {
			t.Errorf("a consumer that has returned counts %d times", s.streams[0]-before)
		}
	})
}
