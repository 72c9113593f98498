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

func TestDeletionCancelsTheHistoryOnEveryBroker(t *testing.T) {
	topic, slot := ids.TopicID{1}, int64(1000)
	now := func() time.Time { return time.Unix(0, slot*int64(console.LagInterval)) }
	source := func(visit func(ids.TopicID, string, int64)) { visit(topic, "g", 7) }
	former := &LagRecorder{Now: now, Groups: source}
	current := &LagRecorder{Now: now, Groups: source, Queues: source}
	former.record(slot - 2)
	current.record(slot - 1)
	current.ForgetGroup(topic, "g")
	current.record(slot + 1)

	req := lagRequest{Group: "g", Topics: []ids.TopicID{topic}, Last: slot + 1}
	old, points := former.read(req)[0].Points, current.read(req)[0].Points
	for i, p := range points {
		if shown, want := p.Parts+old[i].Parts == 1, i == len(points)-1; shown != want {
			t.Errorf("point %d: got %+v and %+v", i, p, old[i])
		}
	}
	req.Queues = true
	if got := current.read(req)[0].Points[console.LagPoints-3]; got.Parts != 1 {
		t.Errorf("the queue of the same name has the point %+v", got)
	}
}
