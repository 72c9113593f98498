package campaign

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/clients/agent"
)

// step is a checker input for producer "p" in partition 0: an acknowledgement or a record read from the log.
type step struct {
	ack      bool
	sequence int64
	offset   int64
}

func TestCheckerComparesAcksWithLog(t *testing.T) {
	ack := func(sequence, offset int64) step { return step{true, sequence, offset} }
	rec := func(sequence, offset int64) step { return step{false, sequence, offset} }
	for _, tt := range []struct {
		name  string
		steps []step
		want  string // part of the first violation; "" for none
	}{
		{"log then ack", []step{rec(0, 0), ack(0, 0), rec(1, 1), ack(1, 1)}, ""},
		{"ack then log", []step{ack(0, 0), ack(1, 1), rec(0, 0), rec(1, 1)}, ""},
		{"unacknowledged tail", []step{ack(0, 0), rec(0, 0), rec(1, 1), rec(2, 2)}, ""},
		{"duplicate without offset", []step{ack(0, -1), rec(0, 0)}, ""},
		{
			"lost at the end",
			[]step{ack(0, 0), ack(1, 1), rec(0, 0)},
			"sequences 1 to 1 were acknowledged and are not in the log",
		},
		{"lost in the middle", []step{ack(0, 0), ack(1, 1), rec(1, 0)}, "0 to 0 are missing"},
		{"written twice", []step{ack(0, 0), rec(0, 0), rec(0, 1)}, "sequence 0 again at offset 1"},
		{"out of order", []step{rec(1, 0), rec(0, 1)}, "are missing"},
		{"moved", []step{ack(0, 0), rec(0, 0), ack(1, 1), rec(1, 2)}, "offset 2 follows 0"},
		{"acknowledged elsewhere", []step{ack(0, 5), rec(0, 0)}, "acknowledged at offset 5 but stored at 0"},
		{"acknowledged elsewhere, late", []step{rec(0, 0), ack(0, 5)}, "acknowledged at offset 5 but stored at 0"},
		{"acknowledged twice", []step{ack(0, 0), ack(0, 0)}, "sequence 0 was acknowledged, the one before was 0"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := NewChecker()
			for _, s := range tt.steps {
				if s.ack {
					c.Ack("p", agent.Ack{Sequence: s.sequence, Offset: s.offset})
				} else {
					c.Record(0, s.offset, agent.LoadValue("p", 0, s.sequence, 40))
				}
			}
			c.checkAckedPresent(c.acked())
			got := c.Failures()
			if tt.want == "" {
				if len(got) != 0 {
					t.Fatalf("violations %q, want none", got)
				}
				return
			}
			if len(got) == 0 || !strings.Contains(got[0], tt.want) {
				t.Fatalf("violations %q, want %q", got, tt.want)
			}
		})
	}
}

func TestCheckerDetectsUnknownRecordsAndTruncation(t *testing.T) {
	c := NewChecker()
	c.Record(0, 0, []byte("something else"))
	c.Record(1, 0, agent.LoadValue("p", 0, 0, 40))
	c.checkEndOffset(0, 0)
	if got := c.Failures(); len(got) != 3 {
		t.Errorf("violations %q, want two unexpected records and one truncation", got)
	}
}

func TestCheckCompleteDetectsMissingRecords(t *testing.T) {
	c := NewChecker()
	c.Ack("p", agent.Ack{Sequence: 0, Offset: 0})
	c.Record(0, 0, agent.LoadValue("p", 0, 0, 40))
	c.CheckComplete("p", []int64{1})
	if got := c.Failures(); len(got) != 0 {
		t.Errorf("violations %q, want none", got)
	}
	c.CheckComplete("p", []int64{2})
	if got := c.Failures(); len(got) != 1 {
		t.Errorf("violations %q, want one", got)
	}
}

func TestEarlyAcknowledgementIsStillComparedWithTheLog(t *testing.T) {
	for ackedAt, violations := range map[int64]int{1: 0, 2: 1} {
		c := NewChecker()
		c.Replicated = true
		c.Ack("p", agent.Ack{Sequence: 1, Offset: ackedAt})
		c.Record(0, 0, agent.LoadValue("p", 0, 0, 40))
		c.Record(0, 1, agent.LoadValue("p", 0, 1, 40))
		c.Ack("p", agent.Ack{})
		c.CheckComplete("p", []int64{2})
		if got := c.Failures(); len(got) != violations {
			t.Errorf("acknowledged at offset %d: got violations %q, want %d", ackedAt, got, violations)
		}
	}
}
