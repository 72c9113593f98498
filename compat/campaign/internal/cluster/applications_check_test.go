package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
)

func TestDeliveryChecker(t *testing.T) {
	type delivery struct{ sequence, offset int64 }
	for name, tc := range map[string]struct {
		deliveries []delivery
		want       string
	}{
		"repeated and out of order": {[]delivery{{1, 1}, {0, 0}, {1, 1}}, ""},
		"lost":                      {[]delivery{{1, 1}}, "lacks 1 records"},
		"written twice":             {[]delivery{{0, 0}, {1, 1}, {1, 2}}, "written twice"},
		"replaced":                  {[]delivery{{0, 0}, {1, 1}, {2, 1}}, "replaced"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDeliveryChecker()
			c.addReader("reader")
			c.ack("p", agent.Ack{Sequence: 0, Offset: 0})
			c.ack("p", agent.Ack{Sequence: 1, Offset: -1})
			for _, d := range tc.deliveries {
				c.deliver("reader", 0, d.offset, agent.LoadValue("p", 0, d.sequence, 20))
			}
			got := strings.Join(c.Failures(), "; ")
			if err := c.checkComplete(func(string, int32) bool { return false }); err != nil {
				got += err.Error()
			}
			if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestPauseTrackerCountsUnfinishedPausesButNotTheFirstWait(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	producer, consumer, silent := flow{producerRole, "p", 0}, flow{consumerRole, "c", 0}, flow{workerRole, "w", 0}
	var p pauseTracker
	p.expect(producer, at(0))
	p.expect(silent, at(0))
	p.advance(producer, at(20))
	p.advance(consumer, at(25))
	p.advance(producer, at(23))
	for second := range int64(8) {
		p.advance(producer, at(24+second))
	}
	got := p.take(at(31))
	if got[producerRole].length != 3*time.Second || got[consumerRole].length != 6*time.Second || got[workerRole].length != 0 {
		t.Errorf("got %v", got)
	}
	if stalled := p.stalled(at(31), stallLimit); len(stalled) != 1 || stalled[0] != silent {
		t.Errorf("got the stalled flows %v, want %v", stalled, silent)
	}
}
