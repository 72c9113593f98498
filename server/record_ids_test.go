package server_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/internal/testhttp"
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
