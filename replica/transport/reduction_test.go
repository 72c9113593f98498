package transport

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLimitOnConnectionsInterruptsNothingUntilItIsLifted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p proxy
		a, b := startPair(t, &p)
		p.limit.Store(2) // one is for pings
		_ = p.conn(0).Close()
		time.Sleep(handshakeTimeout + time.Second)
		expectBundle(t, a, b, 1, 2)

		time.Sleep(2 * time.Minute)
		expectBundle(t, a, b, 1, 2)
		if got := a.transport.Notices(); len(got) != 1 || !strings.Contains(got[0], "with b over 1 of 4 connections") {
			t.Errorf("got the notices %q", got)
		}

		// A reconnection does not wait for the dropped connections again.
		_ = p.conn(0).Close()
		time.Sleep(time.Second)
		expectBundle(t, a, b, 1, 3)

		p.limit.Store(0)
		time.Sleep(minProbeDelay)
		expectBundle(t, a, b, 4, 4)
		if got := a.transport.Notices(); got != nil {
			t.Errorf("the notices %q remain", got)
		}
	})
}

func TestMisleadingProbeIsNotRepeatedSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p proxy
		p.full.Store(true) // this does not affect probes
		a, b := startPair(t, &p)
		time.Sleep(minPostpone)
		expectBundle(t, a, b, 1, 2)
		p.full.Store(false)
		time.Sleep(3 * minProbeDelay)
		expectBundle(t, a, b, 4, 3)
	})
}
