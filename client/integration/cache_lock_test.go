package integration

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// slowLockServer stores one key. It applies an acquisition after a delay, so other requests can overtake it.
type slowLockServer struct {
	*fakeServer
	state             sync.Mutex
	stored            wire.CacheOutcome
	written, released bool
}

const acquireDelay = 300 * time.Millisecond

// newSlowLockServer returns a server that, with failEarly, reports an unknown outcome before it applies an acquisition.
func newSlowLockServer(t *testing.T, failEarly bool) *slowLockServer {
	s := &slowLockServer{fakeServer: newFakeServer(t, "a")}
	s.withLock(func() {
		s.onRequest = func(st *fakeStream, m wire.Message) bool {
			call, ok := m.(*fakeCacheCall)
			switch {
			case !ok:
			case call.Op != wire.OpPutIfAbsent:
				st.send(s.apply(call))
			case failEarly:
				st.send(&wire.Error{Failure: wire.Failure{Code: "leadership_lost", Retry: "outcome_unknown"}})
				call.Value = append([]byte(nil), call.Value...)
				time.AfterFunc(acquireDelay, func() { s.apply(call) })
			default:
				time.Sleep(acquireDelay)
				st.send(s.apply(call))
			}
			return ok
		}
	})
	return s
}

func (s *slowLockServer) apply(call *fakeCacheCall) wire.Message {
	s.state.Lock()
	defer s.state.Unlock()
	s.stored.Applied = false
	if call.Op == wire.OpPutIfAbsent {
		s.stored, s.written = wire.CacheOutcome{Applied: true, Exists: true, Version: 1, Value: call.Value}, true
	} else if call.Op == wire.OpDeleteIfVersion && call.Version == s.stored.Version {
		s.stored, s.released = wire.CacheOutcome{Applied: true}, true
	}
	return &wire.CacheResult{CacheOutcome: s.stored}
}

func (s *slowLockServer) expectReleased(t *testing.T) {
	t.Helper()
	s.state.Lock()
	defer s.state.Unlock()
	if !s.written || !s.released {
		t.Errorf("written: %t, released: %t, want both", s.written, s.released)
	}
}

func TestCancelledAcquisitionIsReleasedBeforeTheClientCloses(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := newSlowLockServer(t, false)
		c, start := s.connect(), time.Now()
		ctx, cancel := context.WithTimeout(testContext(t), acquireDelay/3)
		defer cancel()
		if _, err := c.Cache("c").Lock(ctx, "k", client.LockOptions{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want DeadlineExceeded", err)
		}
		testutil.ExpectElapsed(t, start, acquireDelay/3)
		must(t, c.Close())
		s.expectReleased(t)
	})
}

func TestAcquisitionThatIsAppliedAfterItsFailureIsReleased(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := newSlowLockServer(t, true)
		_, err := s.connect().Cache("c").TryLock(testContext(t), "k", client.LockOptions{})
		if !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("got %v, want ErrOutcomeUnknown", err)
		}
		time.Sleep(3 * acquireDelay)
		s.expectReleased(t)
	})
}

func TestAcquisitionThatOutlastsItsTTLIsReleased(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := newSlowLockServer(t, false)
		_, err := s.connect().Cache("c").TryLock(testContext(t), "k", client.LockOptions{TTL: acquireDelay})
		if !errors.Is(err, client.ErrLockLost) {
			t.Errorf("got %v, want ErrLockLost", err)
		}
		s.expectReleased(t)
	})
}
