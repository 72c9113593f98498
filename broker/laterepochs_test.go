package broker

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// goBack commits records in later epochs while broker 3 is away, and then returns to the earlier metadata and to an
// earlier copy of broker 1's disk. Only broker 2 has those records. It leaves all brokers stopped.
func (c *testCluster) goBack(features metadata.Features) {
	c.update(func(b *metadata.Builder) { b.SetFeatures(features) })
	old, disk := c.Image(), c.nodes[1].mem.ProcessKillImage()
	c.nodes[3].stop()
	c.changeTopic(c.t, c.id.Topic, func(t *metadata.Topic) {
		p := &t.Partitions[0]
		p.Epoch, p.TermStart, p.Version = p.Epoch+8, p.Epoch+8, p.Version+8
	})
	synctest.Wait()
	c.write()
	c.await("the copy on broker 2", func() bool {
		return c.nodes[2].b.registry.get(c.id).log.Bounds().End == c.nodes[1].b.registry.get(c.id).log.Bounds().End
	})
	c.nodes[1].stop()
	c.nodes[2].stop()
	c.nodes[1] = newTestNode(disk)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.img = old
}

func TestShardContinuesFromALogThatIsAheadOfTheMetadata(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, level := range []metadata.Consistency{metadata.ConsistencyQuorum, metadata.ConsistencyLeader} {
		for _, features := range []metadata.Features{metadata.AllFeatures, metadata.AllFeatures &^ metadata.LeaseFreeReads} {
			t.Run(fmt.Sprint(level, "/", features.Has(metadata.LeaseFreeReads)), func(t *testing.T) {
				configure := func(t *metadata.Topic) { t.Consistency = level }
				runCluster(t, log.SyncOnCommit, configure, func(_ *testing.T, c *testCluster) {
					c.goBack(features)
					away, _ := c.Image().Node(2)
					c.execute(metadata.StopNode{Broker: 2, Incarnation: away.Incarnation, Surrender: true})
					c.start(1)
					c.start(3)
					c.leader() // it lacks the records
					c.start(2)
					c.await("a later epoch", func() bool { return c.partition().Epoch > 100 })
					c.converge()
					c.write()
				})
			})
		}
	}
}
