package servertest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/servertest"
)

func TestDelayedJobsDeadLettersAndShareGroupsReadFromTheStore(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 1), t.Context()
		c.create("t", 1)
		c.create("failed", 1, "errors.deadletterqueue.group.enable=true")
		native, stream := c.native(), client.Stream{Name: "t"}
		q := native.Queue(stream, "g")
		for _, group := range []string{"g", "shared"} {
			_, err := native.Queue(stream, group).Create(ctx, 0, client.Earliest())
			must(t, err)
		}
		node := c.cluster.Nodes[0]
		node.CallAPI(http.MethodPatch, "/v1/tenants/default/namespaces/default/streams/t/queue-groups/g/settings",
			map[string]any{"dead_letter_topic": "failed"})
		due := strconv.FormatInt(time.Now().Add(10*time.Minute).UnixMilli(), 10)
		delayed := &kgo.Record{
			Topic: "t", Value: tieredValue(0), Headers: []kgo.RecordHeader{{Key: "felix-deliver-at", Value: []byte(due)}},
		}
		must(t, c.kafka.ProduceSync(ctx, delayed).FirstErr())
		c.produce("t", 1, 40)
		for next := int64(1); next < 40; {
			jobs, err := q.Poll(ctx, 0, client.PollOptions{Wait: time.Second})
			must(t, err)
			for _, j := range jobs {
				must(t, q.Ack(ctx, j))
				next++
			}
		}
		c.awaitOffset("t", atLocalStart, 30)
		c.failStore()
		c.cluster.Nodes[0].Restart()
		time.Sleep(11 * time.Minute)
		c.produce("t", 40, 41)
		jobs, err := q.Poll(ctx, 0, client.PollOptions{})
		if err != nil || len(jobs) != 1 || jobs[0].Offset != 40 {
			t.Fatalf("while an old job is unavailable, got %d jobs, %v", len(jobs), err)
		}
		must(t, q.Ack(ctx, jobs[0]))
		c.delayStore(2 * time.Second)
		time.Sleep(time.Minute)
		jobs, err = q.Poll(ctx, 0, client.PollOptions{Visibility: time.Hour})
		if err != nil || len(jobs) != 1 || jobs[0].Offset != 0 || jobs[0].Attempts != 1 {
			t.Fatalf("got %d jobs, %v", len(jobs), err)
		}
		time.Sleep(11 * time.Minute)
		c.failStore()
		must(t, q.DeadLetter(ctx, jobs[0]))
		time.Sleep(time.Minute)
		c.delayStore(2 * time.Second)
		c.expect("failed", 0, 1)

		node.Restart()
		consumer, got := c.dial(kgo.ShareGroup("shared"), kgo.ConsumeTopics("t"), kgo.FetchMaxWait(500*time.Millisecond)), map[int64]int32{}
		within(t, 2*time.Minute, func() error {
			poll, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			for _, r := range consumer.PollFetches(poll).Records() {
				got[valueNumber(r.Value)] += r.DeliveryCount()
				r.Ack(kgo.AckAccept)
			}
			for n := range int64(40) {
				if got[n] != 1 {
					return fmt.Errorf("the share group got %v", got)
				}
			}
			return nil
		})

		_, err = native.Commit(ctx, stream, client.Commit{EntityKey: []byte("k"), Event: []byte("e")})
		if !strings.Contains(fmt.Sprint(err), "tiered storage") {
			t.Errorf("a commit got %v", err)
		}
	})
}

func TestConsumerInAZoneReadsTieredRecordsFromTheLeader(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		for _, n := range c.cluster.Nodes {
			n.Configure(servertest.WithSetting("zone", n.ID()))
			n.Restart()
		}
		c.fill()
		for _, n := range c.cluster.Nodes {
			consumer := c.consumer("t", 0, kgo.Rack(n.ID()), kgo.FetchMaxPartitionBytes(300_000))
			must(t, consume(t.Context(), consumer, 0, 40))
			// The consumer is now on its follower, which must send it back.
			consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{"t": {0: {Epoch: -1, Offset: 5}}})
			must(t, consume(t.Context(), consumer, 5, 40))
			if downloaded := c.metric(n, "felix_tier_downloaded_bytes_total"); n != c.leader("t") && downloaded > 0 {
				t.Errorf("follower %s has downloaded %v bytes", n.ID(), downloaded)
			}
		}
	})
}

func TestMirroredTopicCanBeTiered(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, source := startTiered(t, 1), startLastingSource(t, "t")
		m := (&mirrorTarget{t, c.cluster.Nodes}).create(source.addr, apitypes.MirrorSettings{})
		m.awaitEnd("t", 0)
		c.alter("t", "remote.storage.enable=true", "local.retention.ms=1000")
		write := func(from, end int64) {
			for n := from; n < end; n++ {
				source.write("t", string(tieredValue(n)))
			}
			m.awaitEnd("t", end)
			c.awaitOffset("t", atLocalStart, end)
		}
		write(0, 10)
		c.cluster.Nodes[0].Restart() // no record is left to compare with the source
		write(10, 20)
		c.expect("t", 0, 20)
		source.edit("t", func(s *fakeTopic) { s.start = 12 })
		c.awaitOffset("t", atStart, 12)
		m.failOver()
		m.awaitState("t", apitypes.MirrorStopped)
		c.produce("t", 20, 25)
		c.expect("t", 12, 25)
	})
}

func TestStorageQuotaCountsBothTiersOnce(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.create("t", 1, "local.retention.bytes=1500000")
		c.produce("t", 0, 40)
		c.awaitOffset("t", atLocalStart, 20)
		var quotas apitypes.Quotas
		must(t, json.Unmarshal(c.cluster.Nodes[0].CallAPI(http.MethodGet, "/v1/tenants/default/quota", nil), &quotas))
		if used := quotas.Items[0].Usage.StorageBytes; used/tieredRecordBytes != 40 {
			t.Errorf("the tenant uses %d bytes", used)
		}
	})
}

// backupSource implements backup.Source with a node's API.
type backupSource struct{ node *servertest.Server }

func (s backupSource) Metadata(context.Context) ([]byte, error) {
	return s.node.CallAPI(http.MethodGet, "/v1/backup/metadata", nil), nil
}

func (s backupSource) Read(_ context.Context, id backup.LogID, from, limit ids.Offset) ([]byte, error) {
	return s.node.CallAPI(http.MethodGet, fmt.Sprintf("/v1/backup/logs/%s?from=%d&limit=%d", id, from, limit), nil), nil
}

func (s backupSource) Cut(context.Context) ([]byte, error) {
	return s.node.CallAPI(http.MethodGet, "/v1/backup/cut", nil), nil
}

func TestBackupHasTieredRecordsAndItsRestoresShareTheStore(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, ctx, location := startTiered(t, 1), t.Context(), t.TempDir()
		store, err := objectstore.Open(location, nil)
		must(t, err)
		backUp := func() int64 {
			m, err := (&backup.Repository{Store: store}).Create(ctx, backupSource{c.cluster.Nodes[0]}, time.Now(), false)
			must(t, err)
			sizes, err := store.List(ctx, "data/"+m.ID+"/")
			must(t, err)
			var added int64
			for _, size := range sizes {
				added += size
			}
			return added / tieredRecordBytes
		}
		c.fill()
		if added := backUp(); added != 40 {
			t.Errorf("the first backup has %d records", added)
		}
		c.produce("t", 40, 70)
		_, err = c.admin.DeleteRecords(ctx, kadm.Offsets{"t": {0: {Topic: "t", At: 5}}})
		must(t, err)
		c.awaitOffset("t", atLocalStart, 60)
		c.cluster.Nodes[0].Restart()
		if added := backUp(); added != 30 {
			t.Errorf("the second backup has added %d records", added)
		}

		before := c.store.Objects()
		restore := func() *tieredCluster {
			dir := filepath.Join(t.TempDir(), "data")
			var out strings.Builder
			if server.Main(ctx, server.Process{Args: []string{"restore", location, "--data-dir", dir}, Out: &out, Err: &out}) != 0 {
				t.Fatal(out.String())
			}
			node := servertest.Start(t, servertest.WithDataDir(dir))
			restored := &tieredCluster{t: t, store: c.store, cluster: &servertest.Cluster{Nodes: []*servertest.Server{node}}}
			restored.kafka = restored.dial()
			restored.admin = kadm.NewClient(restored.kafka)
			restored.awaitOffset("t", atStart, 5)
			restored.expect("t", 5, 70) // without a store
			node.SetTierStore(c.store)
			node.Restart()
			restored.awaitOffset("t", atLocalStart, 65)
			return restored
		}
		first, second := restore(), restore()
		second.cluster.Nodes[0].Restart()
		time.Sleep(time.Minute)
		_, err = second.admin.DeleteTopic(ctx, "t")
		must(t, err)
		time.Sleep(2 * time.Minute)
		first.expect("t", 5, 70)
		after := c.store.Objects()
		for name := range maps.Keys(before) {
			if after[name] == nil {
				t.Errorf("the source has lost %s", name)
			}
		}
	})
}
