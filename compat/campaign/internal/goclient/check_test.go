package goclient

import (
	"errors"
	"strings"
	"testing"
)

func TestCheckerDetectsBadHistories(t *testing.T) {
	at := shardID{"s", 0}
	value := func(publisher int, number int64) []byte { return encodeValue(recordID{publisher, number}, 20) }
	for _, tc := range []struct {
		name string
		do   func(c *checker, once, repeats, lossy int)
		sent []int64
		want string // part of the violation; empty for none
	}{
		{name: "all_well", sent: []int64{2, 1, 3}, do: func(c *checker, once, repeats, lossy int) {
			c.observe(at, 0, value(once, 0))
			c.acknowledge(recordID{once, 0}, at, 0)
			c.acknowledge(recordID{once, 1}, at, 1)
			c.observe(at, 1, value(once, 1))
			c.observe(at, 2, value(repeats, 0))
			c.observe(at, 3, value(repeats, 0))
			c.acknowledge(recordID{repeats, 0}, at, 3)
			c.acknowledge(recordID{lossy, 0}, at, 4)
			c.observe(at, 4, value(lossy, 0))
			c.fail(recordID{lossy, 1}, true, errors.New("lost"))
			c.fail(recordID{lossy, 2}, true, errors.New("lost"))
			c.observe(at, 5, value(lossy, 2))
			c.observe(at, 0, value(once, 0)) // another subscriber
		}},
		{name: "stored_twice", want: "after 0", do: func(c *checker, once, _, _ int) {
			c.observe(at, 0, value(once, 0))
			c.observe(at, 1, value(once, 0))
		}},
		{name: "stored_twice_elsewhere", want: "stored 2 times", do: func(c *checker, once, _, _ int) {
			c.observe(at, 0, value(once, 0))
			c.observe(shardID{"s", 1}, 0, value(once, 0))
		}},
		{name: "out_of_order", want: "after 1", do: func(c *checker, _, repeats, _ int) {
			c.observe(at, 0, value(repeats, 1))
			c.observe(at, 1, value(repeats, 0))
		}},
		{name: "batch_again", do: func(c *checker, _, repeats, _ int) {
			for offset, number := range []int64{3, 4, 6, 4, 6, 4, 6, 9} {
				c.observe(at, int64(offset), value(repeats, number))
			}
		}},
		{name: "part_of_a_batch_again", want: "9 of publisher 1 after 4", do: func(c *checker, _, repeats, _ int) {
			for offset, number := range []int64{3, 4, 6, 4, 9} {
				c.observe(at, int64(offset), value(repeats, number))
			}
		}},
		{name: "lost", sent: []int64{1}, want: "never delivered", do: func(c *checker, once, _, _ int) {
			c.acknowledge(recordID{once, 0}, at, 0)
		}},
		{name: "no_answer", sent: []int64{1}, want: "never completed", do: func(*checker, int, int, int) {}},
		{name: "two_answers", want: "completed twice", do: func(c *checker, once, _, _ int) {
			c.acknowledge(recordID{once, 0}, at, 0)
			c.acknowledge(recordID{once, 0}, at, 0)
		}},
		{name: "other_offset", want: "found at", do: func(c *checker, once, _, _ int) {
			c.acknowledge(recordID{once, 0}, at, 1)
			c.observe(at, 0, value(once, 0))
		}},
		{name: "failed_and_stored", want: "failed as not stored", do: func(c *checker, _, _, lossy int) {
			c.fail(recordID{lossy, 0}, false, errors.New("refused"))
			c.observe(at, 0, value(lossy, 0))
		}},
		{name: "gave_up", want: "gave up", do: func(c *checker, once, _, _ int) {
			c.fail(recordID{once, 0}, true, errors.New("lost"))
		}},
		{name: "gap", want: "gap starting at", do: func(c *checker, once, _, _ int) { c.observe(at, 1, value(once, 0)) }},
		{name: "two_logs", want: "different records", do: func(c *checker, once, _, _ int) {
			c.observe(at, 0, value(once, 0))
			c.observe(at, 0, value(once, 1))
		}},
		{
			name: "stranger", want: "unexpected record",
			do: func(c *checker, _, _, _ int) { c.observe(at, 0, []byte("who")) },
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newChecker()
			tc.do(c, c.addPublisher(exactlyOnce), c.addPublisher(atLeastOnce), c.addPublisher(atMostOnce))
			c.checkFinal(tc.sent)
			got := strings.Join(c.Failures(), "; ")
			if (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestOffsetTrackerRequiresConsecutiveOffsets(t *testing.T) {
	at := shardID{"s", 0}
	for _, tc := range []struct {
		name   string
		steps  [][2]int64 // offset, skipped
		passed bool
	}{
		{"in_order", [][2]int64{{5, 0}, {6, 0}, {7, 0}}, true},
		{"gap", [][2]int64{{5, 0}, {7, 0}}, false},
		{"repeat", [][2]int64{{5, 0}, {5, 0}}, false},
		{"skipped", [][2]int64{{5, 0}, {7, 1}}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var c offsetTracker
			var err error
			for _, s := range tc.steps {
				if err == nil {
					err = c.step(at, s[0], s[1])
				}
			}
			if (err == nil) != tc.passed {
				t.Errorf("got %v", err)
			}
		})
	}
}
