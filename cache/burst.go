package cache

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/felixlog/felix/replica/projection"
)

// Call is a request in a burst, and its outcome.
type Call struct {
	Request

	Done   bool // Result and Err are set
	Result Result
	Err    error

	started bool // a burst has executed the request, and has not set Done yet
}

// StartBurst executes calls in order, so that they share appends and read barriers. Their outcomes may be read once
// pending has been waited for.
//
// It skips a call that has to wait for the shard to load, read the log or return more than MaxBytes, along with later
// calls for the same key. A skipped call is not Done, and the caller passes it to Do.
func (t Table) StartBurst(calls []*Call, pending *sync.WaitGroup) {
	// An error means that the shard is not loaded, which skips all calls.
	_ = t.runtime.Do(func(m *machine, tx *projection.Tx) error {
		var skipped []string
		for rest, afterWrite := calls, false; len(rest) > 0; {
			// A read that follows a write in the burst must see it, so it waits for that write to be committed.
			afterWrite = afterWrite || !rest[0].IsRead()
			// The leading reads share one reply, and so do the calls in each batch.
			n := 0
			for ; n < len(rest) && (afterWrite || rest[n].IsRead()) && !tx.BatchFull(); n++ {
				c := rest[n]
				c.started = !slices.Contains(skipped, c.Key) && m.startCall(tx, c, !afterWrite)
				if !c.started {
					skipped = append(skipped, c.Key)
				}
			}
			t.finishWhenCommitted(tx, rest[:n], !afterWrite, pending)
			tx.Split() // the calls are independent, and a reader of the log loads a whole batch at once
			rest = rest[n:]
		}
		return nil
	})
	if !t.durable {
		t.store.reclaim()
	}
}

// startCall executes c, or returns false to skip it.
func (m *machine) startCall(tx *projection.Tx, c *Call, appliedOnly bool) bool {
	err := m.table.validate(&c.Request)
	if err == nil {
		c.Result, err = m.execute(tx, &c.Request, appliedOnly, &m.burstLoader)
		m.burstLoader = valueLoader{}
	}
	if errors.Is(err, errNeedValue) || errors.Is(err, errNeedWrite) || c.Result.NeedBytes > 0 {
		return false
	}
	c.Err = err
	return true
}

// finishWhenCommitted sets the outcomes of the calls that were started. Their records must be in one batch.
func (t Table) finishWhenCommitted(tx *projection.Tx, calls []*Call, appliedOnly bool, pending *sync.WaitGroup) {
	finish := func(err error) {
		for _, c := range calls {
			if c.started {
				c.started, c.Done, c.Err = false, true, cmp.Or(c.Err, err)
				t.count(&c.Request, &c.Result, c.Err)
			}
		}
		pending.Done()
	}
	pending.Add(1)
	if slices.ContainsFunc(calls, func(c *Call) bool { return c.started && c.Err == nil }) {
		replyWhenCommitted(tx, appliedOnly, finish)
	} else {
		finish(nil) // no call has a result that depends on the log
	}
}
