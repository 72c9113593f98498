package cluster

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/clients/agent"
)

func TestDeliveryChecker(t *testing.T) {
	type delivery struct{ sequence, offset int64 }
	for name, tc := range map[string]struct {
		deliveries []delivery
		want       string
	}{
		"repeated and out of order": {[]delivery{{1, 1}, {0, 0}, {1, 1}}, ""},
		"lost":                      {[]delivery{{1, 1}}, "lacks 1 records"},
		"written twice":             {[]delivery{{0, 0}, {1, 1}, {1, 2}}, "written twice"},
		"replaced":                  {[]delivery{{0, 0}, {1, 1}, {2, 1}}, "replaced"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDeliveryChecker()
			c.addReader("reader")
			c.ack("p", agent.Ack{Sequence: 0, Offset: 0})
			c.ack("p", agent.Ack{Sequence: 1, Offset: -1})
			for _, d := range tc.deliveries {
				c.deliver("reader", 0, d.offset, agent.LoadValue("p", 0, d.sequence, 20))
			}
			got := strings.Join(c.Failures(), "; ")
			if err := c.checkComplete(func(string, int32) bool { return false }); err != nil {
				got += err.Error()
			}
			if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
