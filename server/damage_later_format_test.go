package server_test

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestReplicaOfALaterFormatIsNotRebuilt(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		f := &queueFixture{t: t, Cluster: servertest.StartCluster(t, 3)}
		node, kafka := f.Nodes[2], f.dial()
		node.CreateStream("jobs", 1)
		f.must(kafka.ProduceSync(t.Context(), kgo.StringRecord("before")).First())
		topics, err := kadm.NewClient(kafka).ListTopics(t.Context())
		testutil.Must(t, err)
		time.Sleep(time.Second) // for the third replica
		node.Stop()

		topic := ids.TopicID(topics["jobs"].ID).String()
		file := filepath.Join(node.DataDir(), "shards", topic, "0", "00000000000000000000.log")
		later := []byte(testutil.ReadFile(t, file))
		later[9]++ // the version; see log/FORMAT.md
		binary.BigEndian.PutUint32(later[44:], crc32.Checksum(later[:44], crc32.MakeTable(crc32.Castagnoli)))
		testutil.Must(t, os.WriteFile(file, later, 0o600))

		node.Restart()
		f.must(kafka.ProduceSync(t.Context(), kgo.StringRecord("after")).First())
		time.Sleep(time.Minute)
		if testutil.ReadFile(t, file) != string(later) {
			t.Error("the segment was replaced")
		}
		f.wantAPI("/v1/placement/replication", "needs a newer release")
	})
}
