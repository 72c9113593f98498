package server_test

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

func TestRestoreKeepsExactlyTheIDsOfItsRecords(t *testing.T) {
	f := &backupFixture{t: t, node: servertest.Start(t), location: t.TempDir()}
	f.node.CreateStream("t", 1)
	write := func(node *servertest.Server, id string, offset int, duplicate bool) {
		t.Helper()
		resp := testhttp.Client{T: t, Addr: node.Addrs().HTTP}.Expect(200, fmt.Sprint(`"offset":`, offset, ","),
			"POST /topics/t/records", id, "Idempotency-Key: "+id)
		if !strings.Contains(resp.Body, fmt.Sprint(`"duplicate":`, duplicate)) {
			t.Errorf("%s: got %s", id, resp.Body)
		}
	}
	write(f.node, "trimmed", 0, false)
	write(f.node, "kept", 1, false)
	admin := kadm.NewClient(testcluster.DialKafka(t, []string{f.node.Addrs().Kafka}))
	deleted, err := admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 1}}})
	f.must(errors.Join(err, deleted.Error()))
	f.backUp()
	write(f.node, "lost", 2, false)

	dir := filepath.Join(t.TempDir(), "data")
	f.restore(dir, 0, "Restored")
	restored := servertest.Start(t, servertest.WithDataDir(dir))
	write(restored, "trimmed", 0, true)
	write(restored, "kept", 1, true)
	write(restored, "lost", 2, false)
}

func TestIDsAndOwnTimestampsRequireMetadataVersion3(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := openRelease(t, "0.3.0", "standalone")
		f.startNodes(1)
		f.wantEnabledVersion(metadata.MetadataV2)
		via := testhttp.Client{T: t, Addr: "default:" + releasePassword + "@" + f.Nodes[0].Addrs().HTTP}
		const key, batch, timed = "Idempotency-Key: a", "POST /topics/ids/batch", `{"records":[{"partition":0,"timestamp_ms":1}]}`
		for offset := range 2 {
			resp := via.Expect(200, fmt.Sprint(`"offset":`, offset, ","), batch, timed, key)
			if strings.Contains(resp.Body, "duplicate") || strings.Contains(resp.Body, `"timestamp_ms":1}`) {
				t.Errorf("got %s", resp.Body)
			}
		}
		finalize := metadata.MetadataV3.FinalizeCommand()
		via.Expect(400, finalize, batch, `{"records":[{"id":"a"}]}`)
		stream := client.Stream{Name: "ids"}
		if _, err := f.native.PublishOnce(t.Context(), stream, "b", client.Record{}); !strings.Contains(fmt.Sprint(err), finalize) {
			t.Errorf("got %v", err)
		}

		f.Nodes[0].CallAPI(http.MethodPost, "/v1/fleet/features/"+metadata.MetadataV3.FeatureName()+"/finalize", nil)
		via.Expect(200, `"offset":2,"timestamp_ms":1,"duplicate":false`, batch, timed, key)
		_, err := f.native.PublishOnce(t.Context(), stream, "b", client.Record{})
		f.must(nil, err)
	})
}
