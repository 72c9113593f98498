package integration

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestRemovedAuthorsScheduleStaysPausedAfterAFailover(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const users = "/v1/tenants/default/users"
		source, m := startScheduling(t, 1)
		var shop apitypes.UserSecret
		testutil.Must(t, json.Unmarshal(source.call(http.MethodPost, users, apitypes.CreateUserRequest{
			Name: "shop", Permissions: []string{"stream.publish:stream:default/default/jobs"},
		}), &shop))
		asShop, start := source.http(), time.Now()
		asShop.Addr = "shop:" + shop.Secret + "@" + asShop.Addr
		asShop.Expect(200, "", "PUT "+schedulesPath+"/shops", `{"every_ms":180000}`)
		source.setSchedule("other", `{"every_ms":120000}`)
		m.awaitSchedules(10*time.Second, map[string]string{"shops": "", "other": ""})

		source.call(http.MethodDelete, users+"/shop", nil)
		testutil.Eventually(t, "the copy of the pause", func() bool {
			return strings.Contains(m.http().Call("GET "+schedulesPath+"/shops", "").Body, `"problem":"paused`)
		})
		source.nodes[0].Kill()
		m.call(http.MethodPost, mirrorPath+"/failover", apitypes.MirrorFailoverRequest{})
		m.awaitState("jobs", apitypes.MirrorStopped)
		m.nodes[0].Restart()
		time.Sleep(time.Until(start.Add(250 * time.Second)))
		m.expectTicks(start, 2, 4)

		m.setSchedule("shops", `{"every_ms":180000}`)
		time.Sleep(5 * time.Second)
		m.expectTicks(start, 2, 4, 3)
	})
}
