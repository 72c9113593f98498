package server_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestRestoreKeepsTheKeysPausesAndTicksOfSchedules(t *testing.T) {
	const path = " /topics/billing/schedules/"
	f := &backupFixture{t: t, node: servertest.Start(t), location: t.TempDir()}
	f.node.CreateStream("billing", 4)
	via, now := testhttp.Client{T: t, Addr: f.node.Addrs().HTTP}, time.Now().UTC().Format(time.RFC3339)
	done := make([]string, 6)
	for i := range done {
		via.Expect(200, "", fmt.Sprint("PUT", path, i), fmt.Sprintf(`{"at":%q,"key":"c%d"}`, now, i))
		testutil.Eventually(t, "the tick", func() bool {
			done[i] = via.Call(fmt.Sprint("GET", path, i), "").Body
			return strings.Contains(done[i], `"next_tick":null`)
		})
	}
	via.Expect(200, "", "PUT"+path+"held", `{"cron":"@yearly"}`)
	via.Expect(200, "", "POST"+path+"held/pause", "")
	f.backUp()
	dir := filepath.Join(t.TempDir(), "data")
	f.restore(dir, 0, "Restored")

	via.Addr = servertest.Start(t, servertest.WithDataDir(dir)).Addrs().HTTP
	via.Expect(200, `"paused":true`, "GET"+path+"held", "")
	for i, want := range done {
		// A new tick of the key follows the check of the partition, and shows whether that has repeated the old one.
		next := fmt.Sprint(path, i, "-next")
		via.Expect(200, "", "PUT"+next, fmt.Sprintf(`{"at":%q,"key":"c%d"}`, now, i))
		testutil.Eventually(t, "the next tick", func() bool {
			return strings.Contains(via.Call("GET"+next, "").Body, `"next_tick":null`)
		})
		via.Expect(200, want, fmt.Sprint("GET", path, i), "")
	}
}
