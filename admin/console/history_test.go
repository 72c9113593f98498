package console

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestHistoryKeepsTheLast15MinutesWithoutAViewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		c := &Console{opts: Options{Now: time.Now, Activity: func(context.Context) map[string]Activity {
			return map[string]Activity{"node-1": {RecordsIn: 7 * time.Since(start).Seconds()}}
		}}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour+time.Second)
		defer cancel()
		c.Run(ctx)

		points := c.history.charts(time.Now()).Records
		if len(points) != 90 {
			t.Fatalf("got %d points, want 90", len(points))
		}
		for i, p := range points {
			if age := float64(891 - 10*i); p.AgeSeconds != age || p.Values["in"] != 7 {
				t.Errorf("point %d: got %v, want 7 records per second at the age %v", i, p, age)
			}
		}
	})
}
