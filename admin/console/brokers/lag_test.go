package brokers

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/internal/ids"
)

func TestRecorderKeepsTheLatestPointsOfTheGroupsWithTheMostLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		topic, start := ids.TopicID{1}, time.Now()
		r := &LagRecorder{Now: time.Now}
		r.Groups = func(visit func(ids.TopicID, string, int64)) {
			for i := range 2 * maxLagSeries {
				visit(topic, fmt.Sprint(i), int64(i))
			}
		}
		r.Queues = func(visit func(ids.TopicID, string, int64)) {
			if slot := slotAt(time.Now()) - slotAt(start); slot != 100 { // its shards are unloaded for a while
				visit(topic, "0", 5000)
				visit(topic, "0", slot)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 120*console.LagInterval)
		defer cancel()
		r.Run(ctx)

		read := func(group string, queues bool) []topicLag {
			return r.read(lagRequest{Group: group, Topics: []ids.TopicID{topic, {2}}, Queues: queues, Last: slotAt(start) + 119})
		}
		if len(r.series) != maxLagSeries || len(read("0", false)) != 0 || len(read("1999", false)) != 1 {
			t.Errorf("got %d series, or not those with the most lag", len(r.series))
		}
		for i, got := range read("0", true)[0].Points {
			slot, want := int64(30+i), console.LagPoint{}
			if slot > 100 { // without a current lag, it had to give way
				want = console.LagPoint{Records: 5000 + slot, Parts: 2}
			}
			if got != want {
				t.Errorf("slot %d: got %+v, want %+v", slot, got, want)
			}
		}
	})
}
