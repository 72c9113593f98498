package cluster

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// replayTransfers models one producer's transactions on two partitions, and returns the violations. Partition 1 lacks
// the marker of the transaction dropped, whose records therefore share the outcome of the next one.
func replayTransfers(states []transferState, dropped int) string {
	c := newTransferChecker(kafkaReader)
	var open [2][][]byte
	for _, state := range states {
		id := c.begin()
		c.setState(id, state)
		for entry := range transferEntries {
			open[entry%2] = append(open[entry%2], entryValue(id, entry))
		}
		for partition, values := range open {
			if partition == 1 && id == dropped {
				continue
			}
			for _, value := range values {
				if state != transferAborted {
					c.observe(kafkaReader, value)
				}
			}
			open[partition] = nil
		}
	}
	offsets := func(n int) kadm.ListedOffsets {
		return kadm.ListedOffsets{"t": {1: {Topic: "t", Partition: 1, Offset: int64(n)}}}
	}
	if err := checkStable(offsets(100-len(open[1])), offsets(100)); err != nil {
		return err.Error()
	}
	c.checkComplete()
	return strings.Join(c.Failures(), "\n")
}

func TestTransferCheckerDetectsDroppedMarker(t *testing.T) {
	states := []transferState{transferCommitted, transferAborted, transferInDoubt, transferAborted}
	if got := replayTransfers(states, -1); got != "" {
		t.Errorf("with all markers: %s", got)
	}
	for dropped, want := range []string{"total changed", "aborted transaction", "incomplete", "hanging transaction"} {
		if got := replayTransfers(states, dropped); !strings.Contains(got, want) {
			t.Errorf("without marker %d: got %q, want %q", dropped, got, want)
		}
	}
}

func TestTransferCheckerComparesReaders(t *testing.T) {
	for name, test := range map[string]struct {
		state   transferState
		readers []string
		valid   bool
	}{
		"failed commit": {transferInDoubt, nil, true},
		"lost":          {transferCommitted, nil, false},
		"disagreement":  {transferInDoubt, []string{kafkaReader}, false},
		"uncommitted":   {transferAbandoned, []string{kafkaReader, copyReader}, false},
		"copied twice":  {transferCommitted, []string{kafkaReader, copyReader, copyReader}, false},
	} {
		c := newTransferChecker(kafkaReader, copyReader)
		c.setState(c.begin(), test.state)
		for _, reader := range test.readers {
			for entry := range transferEntries {
				c.observe(reader, entryValue(0, entry))
			}
		}
		if c.checkComplete(); (len(c.Failures()) == 0) != test.valid {
			t.Errorf("%s: violations %q", name, c.Failures())
		}
	}
}
