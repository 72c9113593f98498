package cluster

import (
	"errors"
	"fmt"
	"math/bits"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const (
	// transferEntries is the number of records in a transfer. They alternate between debit and credit.
	transferEntries = 30
	allEntries      = 1<<transferEntries - 1
	entryFormat     = "transfer %d entry %d amount %d"
)

// transferState is the outcome of a transaction as far as its producer knows.
type transferState string

const (
	transferAbandoned transferState = "abandoned" // the producer has not asked to end it
	transferAborted   transferState = "aborted"
	transferInDoubt   transferState = "in doubt" // the commit has not been acknowledged
	transferCommitted transferState = "committed"
)

// entryValue returns one record of a transfer. The amounts of a transfer add up to zero.
func entryValue(id, entry int) []byte {
	amount := 1 + id + entry/2
	if entry%2 == 0 {
		amount = -amount
	}
	return fmt.Appendf(nil, entryFormat, id, entry, amount)
}

// transferView holds the records that one reader has received.
type transferView struct {
	entries map[int]uint64 // a bit set for each transfer
	total   int
}

// transferChecker compares the producers' outcomes with the readers' records. It is safe for concurrent use.
type transferChecker struct {
	campaign.Violations
	mu     sync.Mutex
	states []transferState // by transfer ID
	views  map[string]*transferView
}

func newTransferChecker(readers ...string) *transferChecker {
	c := &transferChecker{views: map[string]*transferView{}}
	for _, reader := range readers {
		c.views[reader] = &transferView{entries: map[int]uint64{}}
	}
	return c
}

// begin returns the ID of a new transfer.
func (c *transferChecker) begin() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.states = append(c.states, transferAbandoned)
	return len(c.states) - 1
}

func (c *transferChecker) setState(id int, state transferState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.states[id] = state
}

func (c *transferChecker) observe(reader string, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var id, entry, amount int
	_, err := fmt.Sscanf(string(value), entryFormat, &id, &entry, &amount)
	if err != nil || min(id, entry) < 0 || id >= len(c.states) {
		c.Failf("%s: %q was never written", reader, value)
		return
	}
	if state := c.states[id]; state == transferAbandoned || state == transferAborted {
		c.Failf("%s: read %q of an %s transaction", reader, value, state)
	}
	view := c.views[reader]
	if view.entries[id]&(1<<entry) != 0 {
		c.Failf("%s: read %q twice", reader, value)
	}
	view.entries[id] |= 1 << entry
	view.total += amount
}

// checkComplete requires that all readers have reached the end. It returns a summary.
func (c *transferChecker) checkComplete() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts, records := map[string]int{}, 0
	for id, state := range c.states {
		counts[string(state)]++
		visible := state == transferCommitted
		for _, view := range c.views {
			visible = visible || view.entries[id] != 0
		}
		if !visible {
			continue
		}
		records += transferEntries
		for reader, view := range c.views {
			if got := view.entries[id]; got != allEntries {
				c.Failf("%s: transfer %d (%s) is incomplete: %d of %d records",
					reader, id, state, bits.OnesCount64(got), transferEntries)
			}
		}
	}
	for reader, view := range c.views {
		if view.total != 0 {
			c.Failf("%s: the total changed by %d", reader, view.total)
		}
	}
	return fmt.Sprintf("%s, %d records copied", formatCounts(counts), records)
}

// checkStable returns an error that names each partition whose last stable offset is below its high watermark.
func checkStable(stable, ends kadm.ListedOffsets) error {
	err := errors.Join(stable.Error(), ends.Error())
	if err != nil {
		return err
	}
	ends.Each(func(end kadm.ListedOffset) {
		if s, _ := stable.Lookup(end.Topic, end.Partition); s.Offset < end.Offset {
			err = errors.Join(err, fmt.Errorf("hanging transaction in %s partition %d: last stable offset %d of %d",
				end.Topic, end.Partition, s.Offset, end.Offset))
		}
	})
	return err
}
