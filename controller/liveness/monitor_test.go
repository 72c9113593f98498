package liveness

import (
	"errors"
	"testing"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

var testTiming = Timing{Heartbeat: 5 * time.Second, Expiry: 16 * time.Second}

const testDownAfter = 20 * time.Second

// script drives a Monitor of the brokers a, b and c.
type script struct {
	*Monitor
	t       *testing.T
	clock   time.Time
	image   *metadata.Image
	senders map[ids.NodeID][]ids.BrokerID // the nodes that send heartbeats, and their suspects
}

func newScript(t *testing.T) *script {
	s := &script{t: t, clock: time.Unix(0, 0), image: metadata.NewImage(nil)}
	s.senders = map[ids.NodeID][]ids.BrokerID{"b": nil, "c": nil}
	for _, id := range []ids.NodeID{"a", "b", "c"} {
		s.commit(metadata.RegisterNode{ID: id})
	}
	s.elect()
	return s
}

func (s *script) elect() { s.Monitor = NewMonitor(s.clock, s.image, testTiming) }

func (s *script) commit(cmd metadata.Command) { s.image, _ = controller.Execute(s.image, cmd) }

func (s *script) send(id ids.NodeID, version uint64) error {
	return s.Heartbeat(s.clock, s.image, Heartbeat{Node: id, Incarnation: 1, ImageVersion: version, Suspects: s.senders[id]})
}

// expectAfter runs for d and checks the state of node a.
func (s *script) expectAfter(d time.Duration, want string) {
	s.t.Helper()
	for range d / TickInterval {
		s.clock = s.clock.Add(TickInterval)
		for id := range s.senders {
			_ = s.send(id, s.image.Version())
		}
		if cmd, ok := s.Step(s.clock, s.image); ok {
			s.commit(cmd)
			s.Finish()
		}
	}
	if got := stateOf(s.image.Nodes()[0]); got != want {
		s.t.Fatalf("the node is %s, want %s", got, want)
	}
}

func TestNodeExpiresAfterFullWindow(t *testing.T) {
	for name, restartWindow := range map[string]func(*script){
		"heartbeat": func(s *script) { _ = s.send("a", 0) },
		"election":  (*script).elect,
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			before := s.image
			s.expectAfter(testDownAfter-TickInterval, "live")
			restartWindow(s)
			s.expectAfter(testDownAfter-TickInterval, "live")
			if s.image != before {
				t.Error("a settled cluster wrote to the metadata log")
			}
			s.expectAfter(TickInterval, "down")
		})
	}
}

func TestControllerPausesNeitherExpireANodeNorKeepItLive(t *testing.T) {
	for _, pause := range []time.Duration{2 * pauseThreshold, time.Hour} {
		s := newScript(t)
		for range testDownAfter/time.Second - 1 {
			s.expectAfter(time.Second, "live")
			s.clock = s.clock.Add(pause)
			s.Step(s.clock, s.image)
		}
		s.expectAfter(time.Second-TickInterval, "live")
		s.expectAfter(TickInterval, "down")
	}
}

func TestNoRenewalFromExpiryUntilReturnIsApplied(t *testing.T) {
	s := newScript(t)
	s.expectAfter(testDownAfter-TickInterval, "live")
	s.clock = s.clock.Add(TickInterval)
	delayed, _ := s.Step(s.clock, s.image)
	s.Finish() // the outcome is unknown
	old := s.image.Version()
	if s.send("a", old) == nil {
		t.Error("renewed a lease whose expiry may still commit")
	}
	s.expectAfter(time.Second, "down")
	s.senders["a"] = nil
	s.expectAfter(TickInterval, "live")
	if s.send("a", old) == nil || s.send("a", s.image.Version()) != nil {
		t.Error("the lease must be renewed if and only if the broker has applied its return")
	}
	s.commit(delayed)
	s.expectAfter(0, "live")
}

func TestOldIncarnationRenewsNothing(t *testing.T) {
	s := newScript(t)
	s.commit(metadata.RegisterNode{ID: "a", Expiry: 2 * testTiming.Expiry})
	if err := s.send("a", 0); !errors.Is(err, errSuperseded) {
		t.Errorf("got %v", err)
	}
	s.senders["a"] = nil
	s.expectAfter(2*testDownAfter-TickInterval, "live") // the node's longer expiry applies
	s.expectAfter(TickInterval, "down")
}

func TestUnreachableNodeBacksOff(t *testing.T) {
	s := newScript(t)
	s.senders["a"], s.senders["b"] = nil, []ids.BrokerID{1}
	s.expectAfter(time.Second, "live")
	for _, seconds := range []int{1, 2, 4, 8, 16, 16} {
		s.senders["c"] = []ids.BrokerID{1}
		s.expectAfter(TickInterval, "unreachable")
		s.senders["c"] = nil
		s.expectAfter(time.Duration(seconds)*time.Second, "unreachable")
		s.expectAfter(TickInterval, "live")
	}
}
