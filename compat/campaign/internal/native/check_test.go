package native

import (
	"strings"
	"testing"
)

func TestCheckerDetectsBadHistories(t *testing.T) {
	one, four := shardID{"one", 0}, shardID{"four", 2}
	for _, c := range []struct {
		name    string
		history func(c *checker)
		want    string // part of the only violation; empty for none
	}{
		{"right", func(c *checker) {
			first := c.allocateRecords(0, 2)
			c.observeReplay(one, 1, encodeValue(0, 1, 50)) // ahead of the tail reader
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
			c.recordOutcome(0, first, 2, outcomeAcked, 0)
			c.observeInOrder(one, 1, encodeValue(0, 1, 50))
			c.observeInOrder(one, 0, encodeValue(0, 0, 50)) // a second tail reader
			c.recordOutcome(0, first, 2, outcomeAcked, 0)   // sent again
		}, ""},
		{"unknown-fates", func(c *checker) {
			c.allocateRecords(0, 3)
			c.recordOutcome(0, 0, 1, outcomeUnknown, -1)
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
			c.recordOutcome(0, 2, 1, outcomeRejected, -1)
		}, ""},
		{"skipped-offset", func(c *checker) {
			c.allocateRecords(0, 1)
			c.recordOutcome(0, 0, 1, outcomeAcked, 3)
			c.observeInOrder(one, 3, encodeValue(0, 0, 50))
		}, ""},
		{"lost", func(c *checker) {
			c.allocateRecords(0, 1)
			c.recordOutcome(0, 0, 1, outcomeAcked, 0)
		}, "never delivered"},
		{"other-offset", func(c *checker) {
			c.allocateRecords(0, 1)
			c.recordOutcome(0, 0, 1, outcomeAcked, 1)
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
		}, "acknowledged at 1 but read at 0"},
		{"twice", func(c *checker) {
			c.allocateRecords(1, 1)
			c.observeInOrder(shardID{"four", 1}, 0, encodeValue(1, 0, 50))
			c.observeInOrder(four, 0, encodeValue(1, 0, 50))
		}, "again"},
		{"order", func(c *checker) {
			c.allocateRecords(0, 2)
			c.observeInOrder(one, 0, encodeValue(0, 1, 50))
			c.observeInOrder(one, 1, encodeValue(0, 0, 50))
		}, "comes after"},
		{"refused-and-applied", func(c *checker) {
			c.allocateRecords(0, 1)
			c.recordOutcome(0, 0, 1, outcomeRejected, -1)
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
		}, "rejected but read"},
		{"readers-differ", func(c *checker) {
			c.allocateRecords(0, 2)
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
			c.observeReplay(one, 0, encodeValue(0, 1, 50))
		}, "for another"},
		{"readers-differ-ahead", func(c *checker) {
			c.allocateRecords(0, 2)
			c.observeReplay(one, 0, encodeValue(0, 1, 50))
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
		}, "for another"},
		{"only-one-reader", func(c *checker) {
			c.allocateRecords(0, 1)
			c.observeReplay(one, 0, encodeValue(0, 0, 50))
		}, "never reached a tail reader"},
		{"foreign", func(c *checker) {
			c.allocateRecords(0, 1)
			c.observeInOrder(four, 0, encodeValue(0, 0, 50))
		}, "unexpected record"},
		{"damaged", func(c *checker) {
			c.allocateRecords(0, 1)
			v := encodeValue(0, 0, 50)
			v[40]++
			c.observeInOrder(one, 0, v)
		}, "unexpected record"},
		{"duplicate-at-another-offset", func(c *checker) {
			c.allocateRecords(0, 1)
			c.recordOutcome(0, 0, 1, outcomeAcked, 0)
			c.recordOutcome(0, 0, 1, outcomeAcked, 1)
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
		}, "but a resend returned"},
		{"without-offset", func(c *checker) {
			c.allocateRecords(0, 1)
			c.observeInOrder(one, 0, encodeValue(0, 0, 50))
			c.recordOutcome(0, 0, 1, outcomeAcked, -1)
			c.publishers[0][0].acked = 0
		}, "without an offset"},
	} {
		t.Run(c.name, func(t *testing.T) {
			check := newChecker()
			for _, stream := range []string{"one", "four"} {
				check.addPublisher(stream)
			}
			c.history(check)
			check.checkFinal()
			got := check.Failures()
			if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
				t.Errorf("violations %q, want %q", got, c.want)
			}
		})
	}
}
