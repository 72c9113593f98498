package replica

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// fiveRecords is a store that holds the offsets 0 to 4.
type fiveRecords struct {
	Store
	onRead func()
}

func (*fiveRecords) Bounds() log.Bounds  { return log.Bounds{End: 5} }
func (*fiveRecords) SetFloor(ids.Offset) {}
func (*fiveRecords) Close(bool) error    { return nil }

func (s *fiveRecords) Read(_, _ ids.Offset, _ int, _ bool, dst []log.Chunk) ([]log.Chunk, int, error) {
	s.onRead()
	return append(dst, log.Chunk{Data: []byte{0}}), 1, nil
}

var fiveBrokers = []ids.BrokerID{1, 2, 3, 4, 5}

func newLeader(store Store, quorum int) *Replica {
	r := New(Options{Store: store, Self: 1})
	r.Lead(1, fiveBrokers, quorum)
	return r
}

func TestTermEnds(t *testing.T) {
	for _, tt := range []struct {
		name  string
		event func(*Replica)
		ends  bool
	}{
		{"next_epoch", func(r *Replica) { r.Lead(2, fiveBrokers, 3) }, false},
		{"stale_resignation", func(r *Replica) { r.Resign(0, 2) }, false},
		{"skipped_epoch", func(r *Replica) { r.Lead(3, fiveBrokers, 1) }, true},
		{"reelected", func(r *Replica) { r.Resign(2, 2); r.Lead(3, fiveBrokers, 1) }, true},
		{"closed", func(r *Replica) { _ = r.Close(false) }, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newLeader(&fiveRecords{}, 3)
			term := r.Term()
			var results [3]error
			_, _ = term.Await(&Waiter{Until: 5, Notify: func(err error) { results[0] = err }})
			_, _ = term.Confirm(&Waiter{Notify: func(err error) { results[1] = err }})
			tt.event(r)
			_, results[2] = term.Await(&Waiter{Until: 5, Level: Local})
			for i, err := range results {
				if (err != nil) != tt.ends || !errors.Is(err, term.Ended()) {
					t.Errorf("wait %d: got %v, and Ended returns %v", i, err, term.Ended())
				}
			}
			if term.ReadLimit() != 0 || term.Confirmed() {
				t.Errorf("read limit %d, confirmed=%t without a quorum", term.ReadLimit(), term.Confirmed())
			}
		})
	}
}

func TestReadFailsIfTheTermEndsMeanwhile(t *testing.T) {
	store := &fiveRecords{}
	r := newLeader(store, 1)
	store.onRead = func() { r.Resign(2, 2) }
	if chunks, n, err := r.Term().Read(0, 1, true, nil); err == nil || n != 0 || len(chunks) != 0 {
		t.Errorf("read %d bytes in %d chunks, %v", n, len(chunks), err)
	}
}

func TestFollowerProgressCountsOnlyInItsEpoch(t *testing.T) {
	r := newLeader(&fiveRecords{}, 3)
	r.OnAck(Ack{Follower: 2, Epoch: 1, Stored: 5})
	r.Lead(2, fiveBrokers, 3)
	r.OnAck(Ack{Follower: 3, Epoch: 2, Stored: 5})
	r.OnAck(Ack{Follower: 4, Epoch: 1, Stored: 5})
	r.OnAck(Ack{Follower: 9, Epoch: 2, Stored: 5})
	if got := r.Term().ReadLimit(); got != 0 {
		t.Errorf("high watermark %d with two of five replicas, want 0", got)
	}
	r.OnAck(Ack{Follower: 2, Epoch: 2, Stored: 4})
	if got := r.Term().ReadLimit(); got != 4 {
		t.Errorf("high watermark %d, want 4", got)
	}
}

func TestReplicaDoesNotLeadAnotherBrokersEpoch(t *testing.T) {
	r := newLeader(&fiveRecords{}, 3)
	for _, leader := range []ids.BrokerID{2, ids.NoBroker} {
		r.Resign(2, leader)
		if r.Lead(2, fiveBrokers, 3) || r.Term().Ended() == nil {
			t.Error("became the leader in the epoch of broker 2")
		}
	}
}
