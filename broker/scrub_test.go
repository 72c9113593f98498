package broker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// runRepairCluster runs a test on a cluster that repairs segments in place.
func runRepairCluster(t *testing.T, test func(*testing.T, *testCluster)) {
	t.Helper()
	runCluster(t, log.SyncOnCommit, quorumStream, func(t *testing.T, c *testCluster) {
		synctest.Wait() // until the brokers have applied the version
		test(t, c)
		for b := range c.nodes {
			if c.rebuilds(b) > 0 {
				t.Errorf("broker %d was rebuilt", b)
			}
		}
	})
}

func (c *testCluster) awaitRepair(b ids.BrokerID) {
	c.t.Helper()
	c.await("the repair", func() bool { return c.nodes[b].counter(c.t, "felix_broker_replication_repairs_total") > 0 })
}

func TestScrubFindsAndRepairsAFollowersDamage(t *testing.T) {
	runRepairCluster(t, func(t *testing.T, c *testCluster) {
		n := c.nodes[3]
		n.stop()
		c.configureBroker = func(o *Options) { o.ScrubBytesPerSecond = minScrubRead }
		c.start(3)
		c.converge()
		c.corrupt(3)
		time.Sleep(scrubDelay)
		c.awaitRepair(3)
		c.converge()
		for name, want := range map[string]float64{"passes_total": 1, "progress_ratio": 1} {
			if got := n.counter(t, "felix_broker_scrub_"+name); got != want {
				t.Errorf("%s = %v, want %v", name, got, want)
			}
		}
		if age := n.counter(t, "felix_broker_scrub_age_seconds"); age >= scrubDelay.Seconds() {
			t.Errorf("the age is %v seconds after a pass", age)
		}
	})
}

func TestLeaderRepairsWhatAReadFindsAndKeepsServing(t *testing.T) {
	runRepairCluster(t, func(t *testing.T, c *testCluster) {
		c.corrupt(1)
		_, s := c.leader()
		if _, _, err := s.Read(context.Background(), 0, 1<<20, true, nil); errcode.Of(err) != errcode.StorageFailed {
			t.Fatalf("got %v, want a retriable error", err)
		}
		c.awaitRepair(1)
		if _, _, err := s.Read(context.Background(), 0, 1<<20, true, nil); err != nil {
			t.Fatalf("read in the same term: %v", err)
		}
		c.write()
		c.converge()
	})
}

func TestLogThatCannotBeOpenedIsRepaired(t *testing.T) {
	runRepairCluster(t, func(_ *testing.T, c *testCluster) {
		c.nodes[3].stop()
		c.corrupt(3)
		c.removeCheckpoints(3)
		c.start(3)
		c.awaitRepair(3)
		c.write()
		c.converge()
	})
}
