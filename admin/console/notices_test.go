package console

import (
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
)

func TestNoticeTitleMatchesItsSubject(t *testing.T) {
	for notice, want := range map[string]string{
		`queue "g" on jobs of tenant a: retention may delete jobs`: "A queue on node n needs attention.",
		"3 more queue warnings; see felixctl queue ls":             "More queues on node n need attention.",
		"tenant a has used up its share of queues with 1 KiB":      "Node n has rejected requests at a limit.",
		"something else": "Node n has a notice.",
	} {
		o := overview{Nodes: []apitypes.NodeHealth{{NodeID: "n", Responding: true, Notices: []string{notice}}}}
		o.checkNodes(nil, time.Now())
		if got := o.Reasons[0].Text; got != want {
			t.Errorf("%s: got %q, want %q", notice, got, want)
		}
	}
}
