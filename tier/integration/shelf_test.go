package integration

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

const day = 24 * time.Hour

// pause stops the nodes, calls meanwhile and starts them again. It returns after they have applied retention.
func (c *tieredCluster) pause(meanwhile func()) {
	c.Kafka.Close()
	for _, n := range c.Cluster.Nodes {
		n.Kill()
	}
	meanwhile()
	c.Cluster.Start()
	c.Kafka = c.Dial(kgo.ProducerBatchCompression(kgo.NoCompression()))
	c.Admin = kadm.NewClient(c.Kafka)
	time.Sleep(30 * time.Second)
}

func (c *tieredCluster) age(d time.Duration) { c.pause(func() { time.Sleep(d) }) }

// shelve takes a backup and restores it after d, on one node every ten minutes.
func (c *tieredCluster) shelve(d time.Duration) {
	location := c.T.TempDir()
	c.backUp(location)
	c.pause(func() {
		time.Sleep(d)
		clusterIDs := map[string]bool{}
		for _, n := range c.Cluster.Nodes {
			n.Wipe()
			out, ok := restoreNode(c.T.Context(), n, location, c.Store)
			_, id, found := strings.Cut(out, "The new cluster ID is ")
			if clusterIDs[id] = true; !ok || !found || len(clusterIDs) > 1 {
				c.T.Fatalf("the restores printed the cluster IDs %v:\n%s", clusterIDs, out)
			}
			time.Sleep(10 * time.Minute)
		}
	})
}

func (c *tieredCluster) wantStarts(when string, want map[string]int64) {
	c.T.Helper()
	for topic, start := range want {
		if got, err := c.ListOffset(topic, testcluster.AtStart); err != nil || got.Offset != start {
			c.T.Fatalf("%s: %s starts at %d, %v; want %d", when, topic, got.Offset, err, start)
		}
	}
}

func (c *tieredCluster) wantGroupOffset(when string, want bool) {
	c.T.Helper()
	offsets, err := c.Admin.FetchOffsets(c.T.Context(), "g")
	if _, found := offsets.Lookup("new", 0); err != nil || found != want {
		c.T.Fatalf("%s: the group has the offsets %v, %v", when, offsets, err)
	}
}

func startForShelf(t *testing.T, nodes int) *tieredCluster {
	return startTiered(t, nodes, servertest.WithSetting("storage.retention_interval_seconds", "5"),
		servertest.WithSetting("kafka.offsets_retention_check_interval_ms", "5000"))
}

func TestShelfTimeDoesNotCountTowardRetention(t *testing.T) {
	testutil.SlowWithRace(t)
	const records, week = 25, "retention.ms=604800000"
	memnet.Test(t, func(t *testing.T) {
		c := startForShelf(t, 3)
		c.Create("tiered", 1, week)
		c.Create("local", 1, week, "remote.storage.enable=false")
		c.Create("new", 1, week, "remote.storage.enable=false")
		c.Produce("tiered", 0, records)
		c.Produce("local", 0, records)
		c.AwaitOffset("tiered", testcluster.AtLocalStart, 20)
		testutil.Must(t, c.Admin.CommitAllOffsets(t.Context(), "g", kadm.Offsets{"new": {0: {Topic: "new", LeaderEpoch: -1}}}))
		want := func(when string, oldStart, newStart int64) {
			t.Helper()
			c.wantStarts(when, map[string]int64{"tiered": oldStart, "local": oldStart, "new": newStart})
			c.wantGroupOffset(when, oldStart == 0)
		}

		c.age(2 * day)
		c.shelve(30 * day)
		want("after a restore", 0, 0)
		c.Produce("new", 0, 1)
		c.age(day)
		c.shelve(20 * day)
		want("after a restore of the restored cluster", 0, 0)
		c.age(4*day - 2*time.Hour)
		want("two hours before the end", 0, 0)
		leader := c.Leader("local")
		leader.Wipe()
		time.Sleep(30 * time.Second)
		leader.Restart()
		testutil.Within(t, 10*time.Minute, func() error {
			if c.Leader("local") != leader {
				return errors.New("the leadership has not returned")
			}
			return nil
		})
		time.Sleep(30 * time.Second)
		want("after a failover, and on a leader that was not restored", 0, 0)
		c.age(2 * time.Hour)
		want("at the end", records, 0)
		c.age(2 * day)
		want("a week after the new record", records, 1)
	})
}

func TestRestoredJobsOutliveTheBuiltInRetention(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startForShelf(t, 3), t.Context()
		withQueue := func(topic string, use func(*client.Queue)) {
			native := c.native()
			use(native.Queue(client.Stream{Name: topic}, "workers"))
			testutil.Must(t, native.Close())
		}
		for _, topic := range []string{"backlog", "dead"} {
			_, err := c.Admin.CreateTopic(ctx, 1, -1, nil, topic)
			testutil.Must(t, err)
			c.Produce(topic, 0, 1)
			withQueue(topic, func(q *client.Queue) {
				_, err := q.Create(ctx, 0, client.Earliest())
				testutil.Must(t, err)
			})
		}
		claim := func(q *client.Queue) client.Job {
			jobs, err := q.Poll(ctx, 0, client.PollOptions{Wait: time.Second})
			if len(jobs) != 1 {
				t.Fatalf("got %d jobs, %v", len(jobs), err)
			}
			return jobs[0]
		}
		c.age(6 * day)
		withQueue("dead", func(q *client.Queue) { testutil.Must(t, q.DeadLetter(ctx, claim(q))) })

		c.shelve(30 * day)
		status := c.Cluster.Nodes[0].CallAPI(http.MethodGet, "/v1/placement/replication", nil)
		if strings.Contains(string(status), "expired records") {
			t.Errorf("the shelf time has counted toward the retention: %s", status)
		}
		c.age(6 * day)
		c.wantStarts("the records have expired", map[string]int64{"backlog": 0, "dead": 0})
		c.age(day)
		c.wantStarts("the dead letter has expired", map[string]int64{"backlog": 0, "dead": 1})
		withQueue("backlog", func(q *client.Queue) { testutil.Must(t, q.Ack(ctx, claim(q))) })
		c.AwaitOffset("backlog", testcluster.AtStart, 1)
	})
}

func TestSchedulesContinueAfterARestoreAWeekLater(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startForShelf(t, 3)
		via, start := testhttp.Client{T: t, Addr: c.Cluster.Nodes[0].Addrs().HTTP}, time.Now()
		const path = " /topics/billing/schedules/"
		at := func(d time.Duration) string { return `{"at":"` + start.Add(d).Format(time.RFC3339Nano) + `"}` }
		for name, body := range map[string]string{
			"daily": `{"every_ms":86400000}`, "done": at(0), "missed": at(2 * day), "renewal": at(365 * day),
		} {
			via.Expect(200, "", "PUT"+path+name, body)
		}
		time.Sleep(time.Second)
		c.shelve(7 * day)
		time.Sleep(time.Minute)
		var keys []string
		for _, r := range via.Expect(200, "", "GET /topics/billing/partitions/0/records", "").Records() {
			keys = append(keys, *r.Key)
		}
		if got := strings.Join(keys, " "); got != "done daily missed" {
			t.Errorf("got the ticks %s", got)
		}
		via.Expect(200, `"skipped":6}`, "GET"+path+"daily", "")
		via.Expect(200, `"last_tick":null`, "GET"+path+"renewal", "")
		via.Expect(404, "", "GET"+path+"done", "")
	})
}
