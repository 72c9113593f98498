package cluster

import "testing"

func TestIDCheckerRequiresExactlyOneRecord(t *testing.T) {
	first, second := idPosition{0, 1}, idPosition{0, 2}
	stored, repeated := idAck{first, new(false)}, idAck{first, new(true)}
	for name, tc := range map[string]struct {
		acks      []idAck
		log       []idPosition
		compacted bool
		want      string
	}{
		"one record":    {[]idAck{repeated, stored}, []idPosition{first}, false, ""},
		"compacted":     {[]idAck{stored}, nil, true, ""},
		"lost":          {[]idAck{stored}, nil, false, "is stored at []"},
		"twice":         {[]idAck{stored}, []idPosition{first, second}, true, "is stored at"},
		"elsewhere":     {[]idAck{stored}, []idPosition{second}, true, "is stored at"},
		"two positions": {[]idAck{stored, {second, new(true)}}, []idPosition{first}, false, "and at"},
		"new twice":     {[]idAck{stored, stored}, []idPosition{first}, false, "as new twice"},
		"not checked":   {[]idAck{{first, nil}}, []idPosition{first}, false, "not checked"},
	} {
		t.Run(name, func(t *testing.T) {
			var c idChecker
			for _, ack := range tc.acks {
				c.ack(1, ack)
			}
			c.compare(map[int][]idPosition{1: tc.log}, func(int) bool { return tc.compacted })
			expect(t, c.Failures(), tc.want)
		})
	}
}
