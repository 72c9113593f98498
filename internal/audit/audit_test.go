package audit

import (
	"net/netip"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestFloodIsLimitedAndHidesNoOtherEvents(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	now := time.Unix(1, 0)
	l := New(zap.New(core), nil, func() time.Time { return now })
	expect := func(want int, event func(i byte)) {
		t.Helper()
		for i := range byte(250) {
			event(i)
		}
		if got := len(logs.TakeAll()); got != want {
			t.Errorf("got %d entries, want %d", got, want)
		}
	}
	expect(maxPerSource, func(i byte) { l.AuthenticationFailed(Actor{Principal: string(rune(i))}, "") })
	expect(maxTotal-maxPerSource, func(i byte) { l.AuthenticationFailed(Actor{Address: netip.AddrFrom4([4]byte{i})}, "") })
	expect(maxPerSource, func(byte) { l.Denied(Actor{}, "", "") })
	expect(250, func(byte) { l.Changed(Actor{}, "", "") })
	now = now.Add(time.Second)
	if l.Denied(Actor{}, "", ""); logs.FilterField(zap.Int("suppressed", 250-maxPerSource)).Len() != 1 {
		t.Errorf("the suppressed entries were not reported: %v", logs.All())
	}
}
