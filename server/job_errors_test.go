package server_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/server/servertest"
)

// rejectWithError writes a job to the topic errors, and makes it a dead letter.
func rejectWithError(via testhttp.Client, text string) {
	via.Expect(200, "", "POST /topics/errors/records?partition=0", "job")
	job := via.Expect(200, "receipt", "POST /topics/errors/queues/q/claim", "").Records()[0]
	via.Expect(200, "", "POST /topics/errors/queues/q/reject", fmt.Sprintf(`{"receipts":[%q],"error":%q}`, job.Receipt, text))
}

func TestRestoreKeepsTheErrorsOfJobs(t *testing.T) {
	f := &backupFixture{t: t, node: servertest.Start(t), location: t.TempDir()}
	rejectWithError(testhttp.Client{T: t, Addr: f.node.Addrs().HTTP}, "declined")
	f.backUp()
	dir := filepath.Join(t.TempDir(), "data")
	f.restore(dir, 0, "Restored")
	via := testhttp.Client{T: t, Addr: servertest.Start(t, servertest.WithDataDir(dir)).Addrs().HTTP}
	via.Expect(200, `"last_failure":{"error":"declined"`, "GET /topics/errors/queues/q/jobs/0/0", "")
}
