package connlimit

import (
	"errors"
	"net"
	"net/netip"
	"testing"
)

func TestLimitsApplyPerIPAndInTotal(t *testing.T) {
	l := New(Options{Max: 3, MaxPerIP: 1, ExemptLoopback: true})
	acquire := func(ip string, want error) {
		t.Helper()
		if err := l.Acquire(IP(&net.TCPAddr{IP: net.ParseIP(ip)})); !errors.Is(err, want) {
			t.Fatalf("Acquire(%s) = %v, want %v", ip, err, want)
		}
	}
	acquire("192.0.2.1", nil)
	acquire("::ffff:192.0.2.1", ErrPerIPLimit)
	acquire("127.0.0.1", nil)
	acquire("127.0.0.1", nil)
	acquire("127.0.0.1", ErrTotalLimit)
	l.Release(netip.MustParseAddr("192.0.2.1"))
	acquire("192.0.2.1", nil)
}
