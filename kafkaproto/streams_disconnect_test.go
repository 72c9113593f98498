package kafkaproto

import (
	"net"
	"slices"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/testutil"
)

func TestOnlyTheClientsCloseReportsStreamsMembers(t *testing.T) {
	for name, tc := range map[string]struct {
		end      func(*harness, *client)
		reported bool
	}{
		"closed": {func(_ *harness, c *client) { _ = c.nc.Close() }, true},
		"reset": {func(_ *harness, c *client) {
			_ = c.nc.(*net.TCPConn).SetLinger(0)
			_ = c.nc.Close()
		}, true},
		"rejected":  {func(_ *harness, c *client) { c.send(withVersion(kmsg.NewPtrJoinGroupRequest(), 99)) }, false},
		"shut down": {func(h *harness, _ *client) { _ = h.srv.Close(t.Context()) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			h, g := newGroupHarness(t, nil)
			c := h.dial()
			var want []string
			for i := range maxStreamsMembers + 1 {
				req := &kmsg.StreamsGroupHeartbeatRequest{Group: "g", MemberID: strconv.Itoa(i), MemberEpoch: 1}
				c.roundTrip(req)
				if c.roundTrip(req); tc.reported && i > 0 {
					want = append(want, req.MemberID)
				}
			}
			tc.end(h, c)
			testutil.Eventually(t, "the connection is gone", func() bool {
				h.srv.mu.Lock()
				defer h.srv.mu.Unlock()
				return h.srv.conns.Len() == 0
			})
			if got := loadField(g, &g.disconnected); !slices.Equal(got, want) {
				t.Errorf("reported %v, want %v", got, want)
			}
		})
	}
}
