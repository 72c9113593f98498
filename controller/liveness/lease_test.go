package liveness

import (
	"testing"
	"time"
)

func TestLeaseCountsSuspensionButNotWallClockSteps(t *testing.T) {
	const jump = 2 * time.Hour
	for _, c := range []struct{ wall, boot time.Duration }{{0, 0}, {jump, 0}, {-jump, 0}, {jump, jump}} {
		sent := currentInstant()
		sent.wall, sent.boot = sent.wall.Add(-c.wall), sent.boot-c.boot
		var l Lease
		l.grant.Store(&grant{sent, time.Hour})
		if l.Valid() != (c.boot == 0) {
			t.Errorf("wall clock %+v, boot-time clock %+v: valid is %t", c.wall, c.boot, l.Valid())
		}
	}
}
