package queues

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

func (q *queue) startAllWorkers() (workers []*harness.Process) {
	for _, name := range allClients {
		workers = append(workers, q.startWorker(name, "accept"))
	}
	return workers
}

// awaitAllWorking adds jobs until every client has received another one.
func (q *queue) awaitAllWorking() {
	q.t.Helper()
	before := maps.Clone(q.history.byClient)
	for _, name := range allClients {
		q.await("a job for "+name, func() bool {
			q.add(1)
			return q.history.byClient[name] > before[name]
		})
	}
}

// addBacklog writes n jobs in small batches.
func (q *queue) addBacklog(n int) {
	jobs := newJobs(0, n)
	for i, r := range jobs {
		r.Partition = int32(i) % q.partitions
	}
	q.produce(q.dial(kgo.ProducerBatchMaxBytes(2048)), jobs...)
}

func TestAllClientsDrainOneQueue(t *testing.T) {
	t.Parallel()
	q := newQueue(t, startNode(t), 4)
	q.startAllWorkers()
	q.awaitAllWorking()
	q.addBacklog(20_000)
	q.awaitDeliveredOnce()
	t.Log(q.history.byClient)
}

func TestJobsAcksAndSettingsSurviveFaults(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c, e := startCluster(t)
	q := newQueue(t, e, 4)
	q.configureGroup("share.session.timeout.ms=6000")
	q.ctl("set", "--visibility", "3s", "--max-attempts", "17")
	workers := q.startAllWorkers()
	q.awaitAllWorking()

	survive := func(name string, inject func()) {
		busy := len(q.want) + 500
		q.addBacklog(5000)
		q.await("busy workers", func() bool { return len(q.history.jobs) >= busy })
		t.Logf("%s with %d jobs waiting", name, len(q.want)-len(q.history.jobs))
		inject()
		q.awaitAllWorking()
		q.awaitDrained()
	}
	surviveKill := func(role, host string, port int32) {
		n := c.NodeAt(fmt.Sprint(host, ":", port))
		survive("killing the "+role, func() { must(t, n.Kill()) })
		if got := q.openSession().fetch(1, 0).lockMillis; got != 3000 {
			t.Errorf("the lock duration is %d ms after the failover, want 3000", got)
		}
		must(t, n.Restart(ctx))
	}
	survive("killing the workers", func() {
		for _, w := range workers {
			must(t, w.Kill())
		}
		q.startAllWorkers()
	})
	leader := q.leader()
	surviveKill("leader", leader.Host, leader.Port)
	q.await("all replicas in sync", func() bool {
		topics, err := q.admin.ListTopicsWithInternal(ctx)
		inSync := err == nil
		topics.EachPartition(func(p kadm.PartitionDetail) { inSync = inSync && len(p.ISR) == len(p.Replicas) })
		return inSync
	})
	coordinator := q.admin.FindGroupCoordinators(ctx, q.group)[q.group]
	must(t, coordinator.Err)
	surviveKill("coordinator", coordinator.Host, coordinator.Port)
	must(t, c.AddBrokers(ctx, 1))
	survive("moving a shard", func() { must(t, c.MoveAway(ctx, q.topic)) })

	q.checkDeadLetters("")
	if settings := q.ctl("set"); !strings.Contains(settings, "17") {
		t.Errorf("the attempt limit was lost:\n%s", settings)
	}
	t.Log(q.history.byClient)
}

// leader returns the leader of the first partition.
func (q *queue) leader() (leader kadm.BrokerDetail) {
	q.await("a leader", func() bool {
		m, err := q.admin.Metadata(q.t.Context(), q.topic)
		must(q.t, err)
		id := m.Topics[q.topic].Partitions[0].Leader
		i := slices.IndexFunc(m.Brokers, func(b kadm.BrokerDetail) bool { return b.NodeID == id })
		if i >= 0 {
			leader = m.Brokers[i]
		}
		return i >= 0
	})
	return leader
}

func TestShareConsumersNeedNoNativeListener(t *testing.T) {
	t.Parallel()
	q := newQueue(t, startNode(t, "--native-listen", ""), 1)
	if q.native != nil {
		t.Fatal("the node has a native listener")
	}
	q.add(1)
	q.startWorker(franz, "accept")
	q.await("a confirmed ack", func() bool { return q.history.jobs[jobID{}].confirmed == 1 })
}
