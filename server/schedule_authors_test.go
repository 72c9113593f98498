package server_test

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

// setSchedulesOfTwoUsers sets the schedules "stays" and "replaced" as users of these names. It then gives the second
// name to a new user with the same permission.
func setSchedulesOfTwoUsers(t *testing.T, node *servertest.Server) {
	const users = "/v1/tenants/default/users"
	create := func(name string) (created apitypes.UserSecret) {
		testutil.Must(t, json.Unmarshal(node.CallAPI(http.MethodPost, users, apitypes.CreateUserRequest{
			Name: name, Permissions: []string{"stream.publish:stream:default/default/billing"},
		}), &created))
		return created
	}
	for _, name := range []string{"stays", "replaced"} {
		as := testhttp.Client{T: t, Addr: name + ":" + create(name).Secret + "@" + node.Addrs().HTTP}
		as.Expect(200, "", "PUT /topics/billing/schedules/"+name, `{"cron":"@yearly"}`)
	}
	node.CallAPI(http.MethodDelete, users+"/replaced", nil)
	create("replaced")
}

func expectOnlyTheReplacedUsersSchedulePaused(t *testing.T, node *servertest.Server) {
	t.Helper()
	via := testhttp.Client{T: t, Addr: node.Addrs().HTTP}
	testutil.Eventually(t, "the pause", func() bool {
		return strings.Contains(via.Call("GET /topics/billing/schedules/replaced", "").Body, "user:replaced was deleted")
	})
	if got := via.Expect(200, "", "GET /topics/billing/schedules/stays", "").Body; strings.Contains(got, `"problem":"paused`) {
		t.Errorf("got %s", got)
	}
}

func TestRestoreKeepsTheAuthorsOfSchedules(t *testing.T) {
	f := &backupFixture{t: t, node: servertest.Start(t), location: t.TempDir()}
	f.node.CreateStream("billing", 1)
	setSchedulesOfTwoUsers(t, f.node)
	f.backUp()
	dir := filepath.Join(t.TempDir(), "data")
	f.restore(dir, 0, "Restored")
	expectOnlyTheReplacedUsersSchedulePaused(t, servertest.Start(t, servertest.WithDataDir(dir)))
}

func TestAuthorsOfSchedulesOutlastTheCrashOfEachNode(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		nodes := testcluster.Start(t, 3).Nodes
		nodes[0].CreateStream("billing", 1)
		setSchedulesOfTwoUsers(t, nodes[0])
		for i, node := range nodes {
			node.Kill()
			expectOnlyTheReplacedUsersSchedulePaused(t, nodes[(i+1)%len(nodes)])
			node.Restart()
		}
	})
}
