package integration

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

// tieredCluster adds the helpers that only this package needs.
type tieredCluster struct{ testcluster.Tiered }

func startTiered(t *testing.T, nodes int, options ...servertest.Option) *tieredCluster {
	return &tieredCluster{*testcluster.StartTiered(t, nodes, options...)}
}

func (c *tieredCluster) native() *client.Client {
	native, err := client.Connect(memnet.Context(c.T), c.Cluster.ClientConfig())
	testutil.Must(c.T, err)
	c.T.Cleanup(func() { _ = native.Close() })
	return native
}

// objects returns the sorted names in the store that have the given suffix.
func (c *tieredCluster) objects(suffix string) []string {
	names := slices.Sorted(maps.Keys(c.Store.Objects()))
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) })
}

// awaitObjects waits until the store has n objects with records, and a manifest unless n is 0.
func (c *tieredCluster) awaitObjects(limit time.Duration, n int) {
	c.T.Helper()
	testutil.Within(c.T, limit, func() error {
		if records, manifests := c.objects(".records"), c.objects(".manifest"); len(records) != n || len(manifests) != min(n, 1) {
			return fmt.Errorf("want %d objects, got %q and %q", n, records, manifests)
		}
		return nil
	})
}

// localSegments counts a node's segment files that are at least half full.
func localSegments(s *servertest.Server) (n int) {
	_ = filepath.WalkDir(filepath.Join(s.DataDir(), "shards"), func(name string, d fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(name, ".log") {
			if info, err := d.Info(); err == nil && info.Size() > 5*testcluster.RecordBytes {
				n++
			}
		}
		return nil
	})
	return n
}

func (c *tieredCluster) awaitLocalSegments(want int) {
	c.T.Helper()
	testutil.Within(c.T, 2*time.Minute, func() (err error) {
		for _, n := range c.Cluster.Nodes {
			if got := localSegments(n); got != want {
				err = errors.Join(err, fmt.Errorf("%s has %d segments, want %d", n.ID(), got, want))
			}
		}
		return err
	})
}

func TestTieredTopicIsOneLogForEveryKindOfReader(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 3), t.Context()
		c.Create("t", 1)
		c.AwaitOffset("t", testcluster.AtLastUploaded, -1)
		c.AwaitOffset("t", testcluster.AtNextUpload, -1)
		c.Produce("t", 0, 40)
		for timestamp, want := range map[int64]int64{testcluster.AtStart: 0, testcluster.AtLocalStart: 30, testcluster.AtLastUploaded: 29, testcluster.AtNextUpload: 30} {
			c.AwaitOffset("t", timestamp, want)
		}
		c.awaitObjects(time.Minute, 3)
		c.awaitLocalSegments(1)
		for _, n := range c.Cluster.Nodes {
			n.Restart()
		}
		c.Expect("t", 0, 40)

		native, stream := c.native(), client.Stream{Name: "t"}
		check := func(reader string, want, offset int64, value []byte) {
			t.Helper()
			if offset != want || testcluster.ValueNumber(value) != want {
				t.Fatalf("%s: got record %d at offset %d, want %d", reader, testcluster.ValueNumber(value), offset, want)
			}
		}
		next := int64(0)
		for r, err := range native.Records(ctx, stream, 0, client.ReadOptions{}) {
			testutil.Must(t, err)
			check("read", next, r.Offset, r.Value)
			next++
		}
		if next != 40 {
			t.Errorf("read %d records", next)
		}
		c.Leader("t").Restart() // empties the cache
		sub, err := native.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
		testutil.Must(t, err)
		for want := range int64(40) {
			e, err := sub.Next(ctx)
			testutil.Must(t, err)
			check("subscription", want, e.Offset, e.Value)
		}
		testutil.Must(t, sub.Close())
		c.Leader("t").Restart()
		for want := int64(0); want < 40; {
			jobs, err := native.Queue(stream, "g").Poll(ctx, 0, client.PollOptions{Wait: time.Second, Visibility: time.Hour})
			testutil.Must(t, err)
			for _, j := range jobs {
				check("queue", want, j.Offset, j.Value)
				want++
			}
		}

		_, err = c.Admin.DeleteRecords(ctx, kadm.Offsets{"t": {0: {Topic: "t", At: 15}}})
		testutil.Must(t, err)
		for timestamp, want := range map[int64]int64{testcluster.AtStart: 15, testcluster.AtLocalStart: 30, testcluster.AtLastUploaded: 29, testcluster.AtNextUpload: 30} {
			c.AwaitOffset("t", timestamp, want)
		}
		c.awaitObjects(time.Minute, 2)
		c.Expect("t", 15, 40)

		c.Alter("t", "remote.storage.enable=false", "remote.log.delete.on.disable=true")
		for timestamp, want := range map[int64]int64{testcluster.AtStart: 30, testcluster.AtLocalStart: 30, testcluster.AtLastUploaded: -1, testcluster.AtNextUpload: -1} {
			c.AwaitOffset("t", timestamp, want)
		}
		c.awaitObjects(time.Minute, 0)
		c.Expect("t", 30, 40)
	})
}
