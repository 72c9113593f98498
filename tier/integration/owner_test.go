package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

// snapshot copies the data directory of a single node, which may be running.
func (c *tieredCluster) snapshot() string {
	synctest.Wait()
	dir := filepath.Join(c.T.TempDir(), "data")
	testutil.Must(c.T, os.CopyFS(dir, os.DirFS(c.Cluster.Nodes[0].DataDir())))
	return dir
}

// startCopy starts a node from a snapshot, with the same objects. It counts the node's writes and deletions.
func (c *tieredCluster) startCopy(dir string) (_ *tieredCluster, changes *atomic.Int32) {
	other := &tieredCluster{testcluster.Tiered{T: c.T, Store: c.Store.View()}}
	changes = new(atomic.Int32)
	other.Store.SetHook(func(_ context.Context, op storetest.Op, _ string, do func() error) error {
		if op == storetest.OpPut || op == storetest.OpDelete {
			changes.Add(1)
		}
		return do()
	})
	other.startFrom(dir)
	return other, changes
}

// startFrom starts the cluster's only node from a snapshot.
func (c *tieredCluster) startFrom(dir string, options ...servertest.Option) {
	node := servertest.Start(c.T, servertest.WithDataDir(dir))
	node.SetTierStore(c.Store)
	node.Configure(options...)
	node.Restart()
	c.Cluster = &servertest.Cluster{Nodes: []*servertest.Server{node}}
	c.Kafka = c.Dial(kgo.ProducerBatchCompression(kgo.NoCompression()))
	c.Admin = kadm.NewClient(c.Kafka)
}

func (c *tieredCluster) ownership() (state apitypes.TierTakeover) {
	testutil.Must(c.T, json.Unmarshal(c.Cluster.Nodes[0].CallAPI(http.MethodGet, "/v1/tier/takeover", nil), &state))
	return state
}

func (c *tieredCluster) takeOver() {
	state := c.ownership()
	for req := (apitypes.TierTakeoverRequest{Claim: state.Claim}); state.State != apitypes.TierOwner; time.Sleep(time.Second) {
		testutil.Must(c.T, json.Unmarshal(c.Cluster.Nodes[0].CallAPI(http.MethodPost, "/v1/tier/takeover", req), &state))
	}
}

// produceAbandoned writes records that no reader expects at their offsets.
func (c *tieredCluster) produceAbandoned(n int) {
	for range n {
		testutil.Must(c.T, c.Kafka.ProduceSync(c.T.Context(), &kgo.Record{Topic: "t", Value: testcluster.Value(-1)}).FirstErr())
	}
}

func TestCopyBesideTheOriginalChangesNothing(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, running := range []bool{false, true} {
		memnet.Test(t, func(t *testing.T) {
			c := startTiered(t, 1)
			c.fill()
			node := c.Cluster.Nodes[0]
			if !running {
				node.Stop()
			}
			dir := c.snapshot()
			if !running {
				node.Restart()
			}
			other, changes := c.startCopy(dir)
			c.Produce("t", 40, 70)
			c.AwaitOffset("t", testcluster.AtLocalStart, 60)
			other.awaitTierProblem("runs from a copy", "take-over-bucket")
			if other.metric(other.Cluster.Nodes[0], "felix_tier_not_owner") != 1 || c.metric(node, "felix_tier_not_owner") != 0 {
				t.Error("the metric does not tell the copy from the original")
			}
			other.Expect("t", 0, 40)
			other.produceAbandoned(30)
			_, err := other.Admin.DeleteTopic(t.Context(), "t")
			testutil.Must(t, err)
			node.Stop()
			time.Sleep(2 * time.Minute)
			node.Restart()
			c.Produce("t", 70, 80)
			c.AwaitOffset("t", testcluster.AtLocalStart, 70)
			c.Expect("t", 0, 80)
			c.awaitTierProblem()
			if n := changes.Load(); n > 0 {
				t.Errorf("the copy has changed the store %d times", n)
			}
		})
	}
}

func TestFirstOfTwoEqualCopiesToStartIsTheOwner(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		c.Cluster.Nodes[0].Stop()
		moved, _ := c.startCopy(c.snapshot())
		moved.Cluster.Nodes[0].Stop()
		c.Cluster.Nodes[0].Restart()
		c.awaitTierProblem("runs from a copy")
		moved.Cluster.Nodes[0].Restart()
		moved.Produce("t", 40, 50)
		moved.AwaitOffset("t", testcluster.AtLocalStart, 40)
		moved.awaitTierProblem()
	})
}

func TestCloneThatTiersFirstDoesNotDisturbTheOriginal(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		bucket := servertest.WithSetting("tiered_storage.url", "file://"+t.TempDir())
		start := func(options ...servertest.Option) *tieredCluster {
			c := &tieredCluster{testcluster.Tiered{T: t, Cluster: &servertest.Cluster{Nodes: []*servertest.Server{servertest.Start(t, options...)}}}}
			c.Kafka = c.Dial(kgo.ProducerBatchCompression(kgo.NoCompression()))
			c.Admin = kadm.NewClient(c.Kafka)
			return c
		}
		c := start(bucket)
		clone := start(bucket, servertest.WithDataDir(c.snapshot()))
		clone.fill()
		c.fill()
		_, err := clone.Admin.DeleteTopic(t.Context(), "t")
		testutil.Must(t, err)
		time.Sleep(2 * time.Minute)
		c.Cluster.Nodes[0].Restart()
		c.Expect("t", 0, 40)
		c.awaitTierProblem()
		clone.awaitTierProblem()
	})
}

func TestMetadataFromBeforeTheFirstUploadStillFindsTheObjects(t *testing.T) {
	for _, written := range []int64{0, 1} {
		memnet.Run(t, fmt.Sprint(written, " records before"), func(t *testing.T) {
			c := startTiered(t, 1)
			c.Create("t", 1)
			c.Produce("t", 0, written)
			time.Sleep(30 * time.Second)
			old := c.snapshot()
			c.Produce("t", written, 40)
			c.AwaitOffset("t", testcluster.AtLocalStart, 30)
			node := c.Cluster.Nodes[0]
			node.Stop()
			for _, name := range []string{"raft", "shards/catalog"} {
				testutil.Must(t, os.RemoveAll(filepath.Join(node.DataDir(), name)))
				testutil.Must(t, os.Rename(filepath.Join(old, name), filepath.Join(node.DataDir(), name)))
			}
			node.Restart()
			c.awaitTierProblem("runs from a copy")
			if check := c.callTier(http.MethodGet, "check", nil); written > 0 && len(check.Damage) == 0 {
				t.Error("the check has not reported the offsets that cannot be read")
			}
			c.takeOver()
			c.awaitTierProblem()
			c.Expect("t", 0, 40)
		})
	}
}

func TestSweepsDoNotDelayOtherUploads(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		const topics = 24
		for i := range topics {
			c.Create(fmt.Sprint("s", i), 1)
			c.Produce(fmt.Sprint("s", i), 0, 11)
		}
		for i := range topics {
			c.AwaitOffset(fmt.Sprint("s", i), testcluster.AtLocalStart, 10)
		}
		c.Cluster.Nodes[0].Stop()
		for _, name := range c.objects(".manifest") {
			c.Store.Set(path.Dir(name)+"/.unfinished", []byte("x"))
		}
		c.Cluster.Nodes[0].Restart()
		start := time.Now()
		c.fill()
		if took := time.Since(start); took > 25*time.Second { // of the bubble's clock
			t.Errorf("the upload took %v", took)
		}
	})
}

func TestRollbackNeverServesTheAbandonedHistory(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		abandoned := startTiered(t, 1)
		abandoned.fill()
		abandoned.Cluster.Nodes[0].Stop()
		dir := abandoned.snapshot()
		abandoned.Cluster.Nodes[0].Restart()
		abandoned.produceAbandoned(45)
		abandoned.AwaitOffset("t", testcluster.AtLocalStart, 80)
		_, err := abandoned.Admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 10}}})
		testutil.Must(t, err)
		abandoned.awaitObjects(time.Minute, 7)
		abandoned.Cluster.Nodes[0].Kill()

		c, _ := abandoned.startCopy(dir)
		c.Produce("t", 40, 65)
		time.Sleep(time.Minute)
		c.AwaitOffset("t", testcluster.AtLocalStart, 30)
		c.Expect("t", 10, 65)

		c.takeOver()
		c.AwaitOffset("t", testcluster.AtLocalStart, 60)
		c.awaitTierProblem("no object has the offsets 0 to 9", "accept-loss")
		c.acceptLoss(false, apitypes.OffsetRange{Start: 0, End: 10})
		c.awaitTierProblem()
		if n := len(c.objects(".records")); n != 7+3+1 {
			t.Errorf("the store has %d objects, so it has not kept those of the other history", n)
		}
		for _, name := range c.objects(".manifest") {
			c.Store.Set(name, nil)
		}
		c.Cluster.Nodes[0].Restart()
		testutil.Must(t, testcluster.Consume(t.Context(), c.Consumer("t", 0), 10, 65))

		abandoned.Cluster.Nodes[0].Restart()
		abandoned.awaitTierProblem("runs from a copy")
	})
}

func TestUnreachableStoreProvesNothing(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		c.FailStore()
		time.Sleep(10 * time.Second)
		other, changes := c.startCopy(c.snapshot())
		other.FailStore()
		time.Sleep(time.Minute)
		other.awaitTierProblem("unreachable")
		other.Store.SetHook(func(_ context.Context, op storetest.Op, _ string, do func() error) error {
			if op == storetest.OpPut || op == storetest.OpDelete {
				changes.Add(1)
			}
			return do()
		})
		time.Sleep(5 * time.Second)
		c.DelayStore(time.Second)
		other.awaitTierProblem("runs from a copy")
		c.Produce("t", 40, 50)
		c.AwaitOffset("t", testcluster.AtLocalStart, 40)
		if state := c.ownership().State; state != apitypes.TierOwner || changes.Load() > 0 {
			t.Errorf("the original is %s, and the copy has changed the store %d times", state, changes.Load())
		}
	})
}

func TestBucketMovesWithoutLosingAnObject(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		c.fill()
		old, next := c.Store, storetest.NewMemory()
		copyObjects := func() {
			for name, data := range old.Objects() {
				next.Set(name, data)
			}
		}
		move := func(n *servertest.Server) {
			n.SetTierStore(next)
			n.Configure(servertest.WithSetting("tiered_storage.url", "s3://new-bucket"))
			n.Restart()
		}
		copyObjects()
		c.Produce("t", 40, 50)
		c.AwaitOffset("t", testcluster.AtLocalStart, 40)
		time.Sleep(10 * time.Second)
		move(c.Cluster.Nodes[0])
		c.awaitTierProblem("different URLs", "s3://new-bucket")
		before := slices.Sorted(maps.Keys(old.Objects()))
		c.Produce("t", 50, 70)
		time.Sleep(time.Minute)
		move(c.Cluster.Nodes[1])
		move(c.Cluster.Nodes[2])

		// The operator has forgotten to copy the objects again.
		c.awaitTierProblem("outdated copy", "copy all objects")
		c.AwaitOffset("t", testcluster.AtLocalStart, 40)
		if after := slices.Sorted(maps.Keys(old.Objects())); !slices.Equal(before, after) {
			t.Errorf("the old bucket had %q, and now has %q", before, after)
		}
		copyObjects()
		c.AwaitOffset("t", testcluster.AtLocalStart, 60)
		c.Expect("t", 0, 70)
		c.awaitTierProblem()
	})
}

// callTier repeats a request about the objects of the topic t until it is done.
func (c *tieredCluster) callTier(method, route string, body any) (check apitypes.TierCheck) {
	for !check.Done {
		response := c.Cluster.Nodes[0].CallAPI(method, "/v1/tenants/default/namespaces/default/streams/t/tier/"+route, body)
		testutil.Must(c.T, json.Unmarshal(response, &check))
	}
	return check
}

// acceptLoss checks that partition 0 of the topic t has lost exactly the given offsets, and gives them up.
func (c *tieredCluster) acceptLoss(readAll bool, want ...apitypes.OffsetRange) {
	c.T.Helper()
	check := fmt.Sprint("check?read_all=", readAll)
	if got := c.callTier(http.MethodGet, check, nil); !slices.Equal(got.Lost, want) {
		c.T.Fatalf("got %+v, want the loss of %v", got, want)
	}
	for _, lost := range want {
		c.callTier(http.MethodPost, "accept-loss", apitypes.TierLossRequest{Lost: lost})
	}
	if got := c.callTier(http.MethodGet, check, nil); len(got.Damage) > 0 {
		c.T.Errorf("after accepting the loss: %+v", got)
	}
}

func TestLostObjectIsNotAuditedWithoutEndAndCanBeGivenUp(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		c.fill()
		c.Store.Set(c.objects(".records")[1], nil)
		consumer := c.Consumer("t", 0, kgo.FetchMaxWait(5*time.Second))
		testutil.Must(t, testcluster.Consume(t.Context(), consumer, 0, 10))
		var listings atomic.Int32
		c.Store.SetHook(func(_ context.Context, op storetest.Op, _ string, do func() error) error {
			if op == storetest.OpList {
				listings.Add(1)
			}
			return do()
		})
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
		defer cancel()
		for ctx.Err() == nil {
			consumer.PollFetches(ctx)
		}
		if n := listings.Load(); n > 8 { // an audit and its repair list it once each
			t.Errorf("the partition was listed %d times in four minutes", n)
		}
		c.acceptLoss(false, apitypes.OffsetRange{Start: 10, End: 20})
		testutil.Must(t, testcluster.Consume(t.Context(), consumer, 20, 40))
		c.awaitTierProblem()
		c.Leader("t").Kill()
		testutil.Must(t, testcluster.Consume(t.Context(), c.Consumer("t", 10), 20, 40))
	})
}

func TestOnlyTheCorruptChunkOfAnObjectIsGivenUp(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.Create("t", 1, "segment.bytes=10500000") // chunks of 42 records
		c.Produce("t", 0, 110)
		c.AwaitOffset("t", testcluster.AtLocalStart, 104)
		name := c.objects(".records")[0]
		object := c.Store.Objects()[name]
		object[len(object)/2] ^= 1
		c.Store.Set(name, object)
		// The corrupt object must also survive the loss of the manifest, as after a takeover.
		c.callTier(http.MethodGet, "check?read_all=true", nil)
		for _, name := range c.objects(".manifest") {
			c.Store.Set(name, nil)
		}
		c.acceptLoss(true, apitypes.OffsetRange{Start: 42, End: 84})
		c.Cluster.Nodes[0].Restart()
		consumer := c.Consumer("t", 0)
		testutil.Must(t, errors.Join(testcluster.Consume(t.Context(), consumer, 0, 42), testcluster.Consume(t.Context(), consumer, 84, 110)))

		// The object stays while its second part is listed.
		_, err := c.Admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 84}}})
		testutil.Must(t, err)
		c.awaitObjects(time.Minute, 1)
		c.Cluster.Nodes[0].Restart()
		c.Expect("t", 84, 110)
	})
}

func TestTopicWithCommitsCannotBeTiered(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 3)
		c.Create("tiered", 1)
		c.Create("t", 1, "remote.storage.enable=false")
		native := c.native()
		commit := func() error {
			_, err := native.Commit(t.Context(), client.Stream{Name: "t"}, client.Commit{EntityKey: []byte("e"), Event: []byte("v")})
			return err
		}
		testutil.Must(t, commit())
		on := []kadm.AlterConfig{{Name: "remote.storage.enable", Value: new("true")}}
		results, err := c.Admin.AlterTopicConfigs(t.Context(), on, "t")
		if err != nil || !errors.Is(results[0].Err, kerr.InvalidConfig) || !strings.Contains(results[0].ErrMessage, "commits") {
			t.Errorf("got %+v, %v", results, err)
		}
		testutil.Must(t, commit())
	})
}

func TestOnlyOperatorsSeeTheMessagesOfTheStore(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		c.Store.SetHook(func(context.Context, storetest.Op, string, func() error) error {
			return fmt.Errorf("account 12345: %w", fs.ErrPermission)
		})
		c.Cluster.Nodes[0].Restart()
		native, stream := c.native(), client.Stream{Name: "t"}
		_, readErr := native.Read(t.Context(), stream, 0, client.ReadOptions{From: 5})
		_, lookupErr := native.OffsetForTime(t.Context(), stream, 0, time.Unix(1, 0))
		created, _ := c.Admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"remote.storage.enable": new("true")}, "new")
		for text, want := range map[string]string{
			fmt.Sprint(readErr):   "offsets 5 to 29 from the object store: access was denied",
			fmt.Sprint(lookupErr): "offsets 0 to 29 from the object store: access was denied",
			created.ErrMessage:    "cannot use its object store: access was denied",
		} {
			if !strings.Contains(text, want) || strings.Contains(text, "12345") {
				t.Errorf("got %q, want %q", text, want)
			}
		}
		c.awaitTierProblem("account 12345", "credentials")
	})
}

func TestStatusNamesTheCauseOfAStuckClaim(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		claim := c.claimName()
		c.Store.SetHook(func(_ context.Context, op storetest.Op, name string, do func() error) error {
			if op == storetest.OpPut && name == claim {
				return fmt.Errorf("status 409: %w", objectstore.ErrChanged)
			}
			return do()
		})
		c.awaitTierProblem("cannot be renewed", "status 409", "conditional writes")
		c.Store.SetHook(nil)
		c.awaitTierProblem()

		c.Cluster.Nodes[0].Stop()
		data := c.Store.Objects()[claim]
		data[7] ^= 2 // a later version, but with the old checksum
		c.Store.Set(claim, data)
		c.Cluster.Nodes[0].Restart()
		c.awaitTierProblem("cannot be renewed", "is corrupt")
		c.Store.Set(claim, []byte{})
		c.takeOver()
		c.awaitTierProblem()
		c.Expect("t", 0, 40)
	})
}

func TestStatusOfACopyNamesTheOwner(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := startTiered(t, 1)
		c.fill()
		c.Cluster.Nodes[0].Stop()
		clone, _ := c.startCopy(c.snapshot())
		var writes atomic.Int32
		clone.Store.SetHook(func(_ context.Context, op storetest.Op, name string, do func() error) error {
			if op == storetest.OpPut && strings.HasSuffix(name, ".owner") {
				writes.Add(1)
				return fs.ErrPermission
			}
			return do()
		})
		c.Cluster.Nodes[0].Restart()
		host, _ := os.Hostname()
		c.awaitTierProblem("runs from a copy", "host "+host, clone.Cluster.Nodes[0].Addrs().Kafka)
		time.Sleep(time.Minute) // virtual
		if n := writes.Load(); n > 0 {
			t.Errorf("the note was written %d more times", n)
		}
		// An owner that cannot write the note is healthy.
		clone.Cluster.Nodes[0].Restart()
		clone.Produce("t", 40, 50)
		clone.AwaitOffset("t", testcluster.AtLocalStart, 40)
		clone.awaitTierProblem()
	})
}

// These are the steps under "Snapshots and copies" in docs/guides/tiered-storage.md.
func TestPreparedDrillThatStartsFirstDoesNotHarmTheOriginal(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, readOnly := range map[string]bool{"read-only credentials": true, "copy of the bucket": false} {
		memnet.Run(t, name, func(t *testing.T) {
			c := startTiered(t, 1)
			c.fill()
			c.Cluster.Nodes[0].Stop()
			drill := &tieredCluster{testcluster.Tiered{T: t}}
			if readOnly {
				drill.Store = c.Store.View()
				drill.Store.SetHook(func(_ context.Context, op storetest.Op, _ string, do func() error) error {
					if op == storetest.OpPut || op == storetest.OpDelete {
						return fs.ErrPermission
					}
					return do()
				})
				drill.startFrom(c.snapshot())
			} else {
				drill.Store = storetest.NewMemory()
				for name, data := range c.Store.Objects() {
					drill.Store.Set(name, data)
				}
				drill.startFrom(c.snapshot(), servertest.WithSetting("tiered_storage.url", "s3://drill"))
			}
			drill.Produce("t", 40, 41)
			drill.Expect("t", 0, 41)
			_, err := drill.Admin.DeleteTopic(t.Context(), "t")
			testutil.Must(t, err)
			time.Sleep(time.Minute) // virtual

			c.Cluster.Nodes[0].Restart()
			c.Produce("t", 40, 50)
			c.AwaitOffset("t", testcluster.AtLocalStart, 40)
			c.Expect("t", 0, 50)
			c.awaitTierProblem()
		})
	}
}
