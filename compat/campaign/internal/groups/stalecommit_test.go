package groups

import (
	"testing"

	"github.com/felixlog/felix/compat/raw"
)

// The request must carry the member's identity and commit offset 0.
func TestStaleCommitRequest(t *testing.T) {
	for _, instance := range []string{"", "static-1-0"} {
		req := staleCommit{
			sender: "former member a", group: "g", member: "m", instance: instance,
			generation: 7,
		}.request()
		frame, correlation := raw.NewConn(nil).Encode(req)
		if len(frame) == 0 || correlation == 0 {
			t.Fatal("the request has no bytes")
		}
		if req.Group != "g" || req.MemberID != "m" || req.Generation != 7 || (req.InstanceID == nil) != (instance == "") {
			t.Errorf("request %+v", req)
		}
		if len(req.Topics) != 1 || len(req.Topics[0].Partitions) != 1 || req.Topics[0].Partitions[0].Offset != 0 {
			t.Errorf("topics %+v", req.Topics)
		}
	}
}
