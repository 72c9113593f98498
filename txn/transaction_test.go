package txn

import (
	"errors"
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
)

// step is a request or an event that changes a transactional ID.
type step func(*Transaction) error

// allocatedID is the producer ID that a step gets if it needs one. It is the lowest valid one.
const allocatedID = 0

func initBy(p Producer) step {
	return func(t *Transaction) error { return t.init(p, timeoutMs, allocatedID) }
}

func addBy(p Producer) step {
	return func(t *Transaction) error { return t.add(p, partitions, 1) }
}

func endBy(p Producer, commit bool) step {
	return func(t *Transaction) error { return t.end(p, commit) }
}

func endWithBumpBy(p Producer, commit bool) step {
	return func(t *Transaction) error { return t.endWithBump(p, commit, allocatedID) }
}

func timeOut(t *Transaction) error {
	t.fence(t.Producer)
	return nil
}

func complete(t *Transaction) error {
	t.complete()
	return nil
}

// after returns the state of an ID that was initialized as p, or does not exist if p is NoProducer, after the steps.
func after(t *testing.T, p Producer, steps ...step) Transaction {
	t.Helper()
	state := Transaction{Status: Status{Producer: p, Previous: NoProducer, Marker: NoProducer}}
	for i, step := range steps {
		if err := step(&state); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
	}
	return state
}

const commit, abort = true, false

var (
	epoch0, epoch1 = Producer{7, 0}, Producer{7, 1}
	// A client may use the last epoch, and only a marker the one after it.
	nextToLast, lastEpoch = Producer{7, math.MaxInt16 - 2}, Producer{7, math.MaxInt16 - 1}
	markerEpoch           = Producer{7, math.MaxInt16}
)

func TestAcceptedRequests(t *testing.T) {
	for name, c := range map[string]struct {
		got      Transaction
		state    State
		producer Producer
	}{
		"the first init": {after(t, NoProducer, initBy(NoProducer)), Empty, Producer{allocatedID, 0}},
		"producer ID 0":  {after(t, Producer{}, addBy(Producer{})), Ongoing, Producer{}},
		"the last epoch": {after(t, lastEpoch, addBy(lastEpoch)), Ongoing, lastEpoch},
		"a repeated init gets the same epoch": {
			after(t, epoch0, initBy(epoch0), initBy(epoch0)), Empty, epoch1,
		},
		"a repeated init gets the last epoch": {
			after(t, nextToLast, initBy(nextToLast), initBy(nextToLast)), Empty, lastEpoch,
		},
		"a repeated commit gets the last epoch": {
			after(t, nextToLast, addBy(nextToLast), endWithBumpBy(nextToLast, commit), endWithBumpBy(nextToLast, commit)),
			PrepareCommit, lastEpoch,
		},
		"an abort after the timeout gets the next epoch": {
			after(t, epoch0, addBy(epoch0), timeOut, complete, endWithBumpBy(epoch0, abort)), CompleteAbort, epoch1,
		},
		"an abort without a transaction raises the epoch": {
			after(t, epoch0, endWithBumpBy(epoch0, abort)), PrepareAbort, epoch1,
		},
	} {
		if c.got.State != c.state || c.got.Producer != c.producer {
			t.Errorf("%s: got %v with producer %v, want %v with %v", name, c.got.State, c.got.Producer, c.state, c.producer)
		}
	}
}

func TestRejectedRequestsChangeNothing(t *testing.T) {
	for name, c := range map[string]struct {
		before  Transaction
		request step
		want    error
	}{
		"no producer, for an ID that does not exist": {after(t, NoProducer), addBy(NoProducer), ErrUnknownProducer},
		"no producer, as if it repeated a commit": {
			after(t, epoch0, addBy(epoch0), endBy(epoch0, commit), complete),
			endWithBumpBy(NoProducer, commit), ErrUnknownProducer,
		},
		"the epoch of the last marker": {
			after(t, lastEpoch, addBy(lastEpoch), timeOut, complete), addBy(markerEpoch), ErrFenced,
		},
		"an abort after a timeout in the last epoch": {
			after(t, lastEpoch, addBy(lastEpoch), timeOut, complete), endWithBumpBy(lastEpoch, abort), ErrFenced,
		},
		"an abort in the epoch that an init has replaced": {
			after(t, epoch0, initBy(epoch0)), endWithBumpBy(epoch0, abort), ErrFenced,
		},
		"an init before the markers are written": {
			after(t, epoch0, addBy(epoch0), endBy(epoch0, commit)), initBy(NoProducer), ErrConcurrent,
		},
		"an abort in the next epoch before the markers are written": {
			after(t, epoch0, addBy(epoch0), endWithBumpBy(epoch0, commit)), endWithBumpBy(epoch1, abort), ErrConcurrent,
		},
	} {
		got := c.before
		if err := c.request(&got); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		if diff := cmp.Diff(c.before, got); diff != "" {
			t.Errorf("%s: the state has changed:\n%s", name, diff)
		}
	}
}

func TestPartitionsAreSortedAndDistinct(t *testing.T) {
	got, first := after(t, epoch0, addBy(epoch0)), ids.ShardID{}
	if err := got.add(epoch0, []ids.ShardID{partitions[0], first, first}, 2); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]ids.ShardID{first, partitions[0], partitions[1]}, got.Partitions); diff != "" {
		t.Error(diff)
	}
}

func TestIDIsReusedAfterASecondInitOrTransaction(t *testing.T) {
	for name, c := range map[string]struct {
		steps []step
		want  bool
	}{
		"one init":        {nil, false},
		"one transaction": {[]step{addBy(epoch0), endWithBumpBy(epoch0, commit), complete}, false},
		"a second init":   {[]step{initBy(NoProducer)}, true},
		"a second init and a classic transaction": {
			[]step{initBy(NoProducer), addBy(epoch1), endBy(epoch1, commit), complete}, true,
		},
		"a second transaction": {
			[]step{addBy(epoch0), endWithBumpBy(epoch0, commit), complete, addBy(epoch1), endWithBumpBy(epoch1, commit)}, true,
		},
	} {
		if state := after(t, epoch0, c.steps...); state.reused() != c.want {
			t.Errorf("%s: got %t, want %t", name, !c.want, c.want)
		}
	}
	// The marker of the last epoch belongs to the former producer ID.
	state := after(t, lastEpoch, addBy(lastEpoch), endWithBumpBy(lastEpoch, commit), complete, initBy(NoProducer))
	if !state.reused() {
		t.Error("an init after the producer ID was replaced does not count")
	}
}
