package metadata

import (
	"math"
	"slices"
	"testing"
)

func TestAgeLeavesOutTheShelfTime(t *testing.T) {
	shelf := ShelfTime{{100, 200}, {250, 1000}}
	for sinceMs, want := range map[int64]int64{90: 70, 100: 60, 150: 60, 200: 60, 240: 20, 999: 10, 1000: 10, 1004: 6} {
		if got := shelf.AgeMs(sinceMs, 1010); got != want {
			t.Errorf("since %d: the age is %d, want %d", sinceMs, got, want)
		}
	}
}

func TestExtendedLimitExpiresWhatIsTooOld(t *testing.T) {
	shelf := ShelfTime{{10, 20}, {25, 40}}
	for nowMs := int64(40); nowMs < 70; nowMs++ {
		for limit := range nowMs + 2 {
			for sinceMs := range nowMs {
				if got, want := nowMs-sinceMs > shelf.ExtendMs(limit, nowMs), shelf.AgeMs(sinceMs, nowMs) > limit; got != want {
					t.Fatalf("from %d to %d with the limit %d: expired is %v", sinceMs, nowMs, limit, got)
				}
			}
		}
	}
	for _, limit := range []int64{-1, math.MaxInt64} {
		if got := shelf.ExtendMs(limit, 30); got != limit { // the clock is behind that of the restore
			t.Errorf("the limit %d became %d", limit, got)
		}
	}
}

func TestShelfPeriodsAddUpWithoutOverlapping(t *testing.T) {
	b := NewBuilder(NewImage(nil))
	b.RevokeNode(RevokeNode{ID: "shelf", AtMs: 1})
	b.RevokeNode(RevokeNode{ID: "zone-a", AtMs: 1})
	b.RevokeNode(RevokeNode{ID: "shelf/1/5000", AtMs: 6000})
	for _, p := range []ShelfPeriod{{-5, 9}, {90, 200}, {150, 1000}, {500, 900}, {3000, 2000}} {
		b.AddShelfPeriod(p)
	}
	img := b.Build(1)
	if got, want := img.ShelfTime(), (ShelfTime{{0, 9}, {90, 200}, {200, 1000}}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := img.RevokedNodes(); len(got) != 2 {
		t.Errorf("the revoked nodes are %v", got)
	}
}
