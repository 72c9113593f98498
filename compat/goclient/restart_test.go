package goclient

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestSubscriberResumesAfterCrash(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		f := newCluster(t)
		s = newClients(t, f)[s.name()]
		name := f.createStream(t, streamConfig{})
		r := s.subscribe(t, name, 0, fromEarliest)
		w := s.writer(t, name)
		const rounds, n = 3, 200
		for round := range rounds {
			for i := range n {
				w.send(nil, fmt.Sprint(round*n+i), nil)
			}
			if round < rounds-1 {
				readN(r, n/2) // leave records in flight during the kill
				f.killAndRestart(t, f.leader(name, 0))
				readN(r, n/2)
			}
		}
		w.flush()
		wantSequence(t, readN(r, n), (rounds-1)*n)
		r.close()
		wantSequence(t, readN(s.subscribe(t, name, 0, 150), rounds*n-150), 150)
	})
}

func TestPublishIsExactlyOnceAcrossCrashes(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		f := newCluster(t, "FELIX_DURABLE_FSYNC_MODE=on_commit")
		s = newClients(t, f)[s.name()]
		name := f.createStream(t, streamConfig{})
		w := s.writer(t, name)
		const n, kills = 30_000, 2
		var acked atomic.Int64
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := range n {
				w.send(nil, fmt.Sprint(i), func(position) { acked.Add(1) })
			}
		})
		for i := range int64(kills) {
			testutil.EventuallyWithin(t, callTimeout, "more records are acknowledged", func() bool { return acked.Load() > i*n/4 })
			f.killAndRestart(t, f.leader(name, 0))
		}
		wg.Wait()
		w.flush()
		if start, end := s.bounds(t, name, 0); start != 0 || end != n {
			t.Errorf("bounds %d, %d, want every record once", start, end)
		}
		wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), n), 0)
	})
}
