package server_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/metadata"
)

func TestSchedulesRequireMetadataVersion3(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := openRelease(t, "0.3.0", "standalone")
		f.startNodes(1)
		via := testhttp.Client{T: t, Addr: "default:" + releasePassword + "@" + f.Nodes[0].Addrs().HTTP}
		const path, body = " /topics/timed/schedules", `{"every_ms":1000}`
		finalize := metadata.MetadataV3.FinalizeCommand()
		via.Expect(400, finalize, "PUT"+path+"/a", body)
		via.Expect(400, finalize, "GET"+path, "")
		via.Expect(404, "does not exist", "GET /topics/timed/partitions", "")

		f.Nodes[0].CallAPI(http.MethodPost, "/v1/fleet/features/"+metadata.MetadataV3.FeatureName()+"/finalize", nil)
		via.Expect(200, "", "PUT"+path+"/a", body)
		time.Sleep(2500 * time.Millisecond)
		via.Expect(200, `"last_offset":1,`, "GET"+path, "")
	})
}
