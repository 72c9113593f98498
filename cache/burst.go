package cache

import (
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
		afterWrite := false
		for _, c := range calls {
			// A read that follows a write in the burst must see it, so it waits for that write to be committed.
			afterWrite = afterWrite || !c.IsRead()
			if slices.Contains(skipped, c.Key) || !m.startCall(tx, c, !afterWrite, pending) {
				skipped = append(skipped, c.Key)
			}
			tx.Split() // the calls are independent, and a reader of the log loads a whole batch at once
		}
		return nil
	})
	if !t.durable {
		t.store.reclaim()
	}
}

// startCall executes c, or returns false to skip it.
func (m *machine) startCall(tx *projection.Tx, c *Call, appliedOnly bool, pending *sync.WaitGroup) bool {
	err := m.table.validate(&c.Request)
	if err == nil {
		c.Result, err = m.execute(tx, &c.Request, appliedOnly, &m.burstLoader)
		m.burstLoader = valueLoader{}
	}
	if errors.Is(err, errNeedValue) || errors.Is(err, errNeedWrite) || c.Result.NeedBytes > 0 {
		return false
	}
	pending.Add(1)
	reply := func(err error) {
		c.Done, c.Err = true, err
		m.table.count(&c.Request, &c.Result, err)
		pending.Done()
	}
	if err != nil {
		reply(err)
	} else {
		replyWhenCommitted(tx, appliedOnly, reply)
	}
	return true
}
