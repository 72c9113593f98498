package server_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/metadata"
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

func TestErrorsOfJobsRequireMetadataVersion3(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := openRelease(t, "0.3.0", "standalone")
		f.startNodes(1)
		via := testhttp.Client{T: t, Addr: "default:" + releasePassword + "@" + f.Nodes[0].Addrs().HTTP}
		rejectWithError(via, "dropped")
		for _, path := range []string{"jobs", "jobs/0/0"} {
			via.Expect(400, metadata.MetadataV3.FinalizeCommand(), "GET /topics/errors/queues/q/"+path, "")
		}
		f.Nodes[0].CallAPI(http.MethodPost, "/v1/fleet/features/"+metadata.MetadataV3.FeatureName()+"/finalize", nil)
		rejectWithError(via, "kept")
		letters, err := f.native.Queue(client.Stream{Name: "errors"}, "q").DeadLetters(t.Context(), 0)
		if err != nil || len(letters) != 2 || letters[0].LastFailure != nil || letters[1].LastFailure.Error != "kept" {
			t.Errorf("got %+v, %v", letters, err)
		}
	})
}
