package cluster

import (
	"testing"

	"github.com/felixlog/felix/compat/clients/agent"
)

func TestStreamCheckerComparesReaders(t *testing.T) {
	type reads [][2]int64 // offset and sequence
	good := reads{{0, 0}, {1, 1}}
	for name, tt := range map[string]struct {
		first, second reads
		want          string
	}{
		"same":            {good, good, ""},
		"offset gap":      {reads{{0, 0}, {2, 1}}, nil, "offset 2 follows 0"},
		"moved":           {good, reads{{0, 0}, {3, 1}}, "an earlier reader got"},
		"replaced":        {good, reads{{0, 0}, {1, 7}}, "an earlier reader got"},
		"disappeared":     {good, good[:1], "second has read 1 of 2"},
		"lost":            {reads{{0, 1}}, nil, "0 to 0 are missing"},
		"duplicated":      {reads{{0, 0}, {1, 0}}, nil, "sequence 0 again"},
		"offset repeated": {reads{{0, 0}, {0, 1}}, nil, "offset 0 follows 0"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newStreamChecker("first", "second")
			for _, r := range tt.first {
				c.observe("first", 0, r[0], agent.LoadValue("p", 0, r[1], 0))
			}
			for _, r := range tt.second {
				c.observe("second", 0, r[0], agent.LoadValue("p", 0, r[1], 0))
			}
			if err := c.caughtUp(map[string][]int64{"p": {2, 0, 0}}); err != nil {
				c.Failf("%v", err)
			}
			expect(t, c.Failures(), tt.want)
		})
	}
}
