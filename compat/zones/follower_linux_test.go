package zones

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/internal/testutil"
)

const (
	readCommitted   = "read_committed"
	readUncommitted = "read_uncommitted"
)

func TestConsumersSurviveTheLossOfTheirFollower(t *testing.T) {
	nodes := startCluster(t, 4)
	leader, other, spare, follower := nodes[0], nodes[1], nodes[2], nodes[3]
	run := func(name string, fault func(*testing.T, *topic)) {
		t.Run(name, func(t *testing.T) {
			tp := newTopic(t, name, leader, other, follower)
			for _, open := range []openAgent{driver.Java, driver.Franz, driver.Rdkafka1, driver.Rdkafka2} {
				for _, isolation := range []string{readCommitted, readUncommitted} {
					tp.consumers = append(tp.consumers, startConsumer(t, open, leader, name, follower.name, isolation))
				}
			}
			tp.awaitReadsFrom(t, follower)
			start := time.Now()
			fault(t, tp)
			tp.writeUntilResumed(t, tp.consumers)
			tp.awaitConsumers(t)
			for _, c := range tp.consumers {
				c.verify(t, tp.offsets[c.isolation], start)
			}
		})
	}
	run("moved", func(t *testing.T, tp *topic) { tp.reassign(t, leader, other, spare) })
	run("cut-off", func(t *testing.T, _ *topic) {
		for _, n := range nodes[:3] {
			n.dropTo(t, follower)
			follower.dropTo(t, n)
		}
	})
	run("killed", func(t *testing.T, tp *topic) {
		check(t, follower.Kill())
		// Before version 2.1, librdkafka retries an unreachable follower for five minutes unless the leader changes.
		// The other clients must resume before the follower restarts.
		others := slices.DeleteFunc(slices.Clone(tp.consumers), func(c *consumer) bool {
			return strings.HasPrefix(c.name, "librdkafka 1.")
		})
		tp.writeUntilResumed(t, others)
		restarted, err := follower.Start()
		check(t, err)
		follower.Process = restarted
	})
}

// topic has one partition and a transactional producer.
type topic struct {
	name      string
	admin     *kadm.Client
	producer  *kgo.Client
	brokerIDs map[string]int32   // by IP address
	offsets   map[string][]int64 // of the records that are visible at each isolation level
	consumers []*consumer
}

func dial(t *testing.T, n *node, opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(n.addr()), kgo.MetadataMinAge(10*time.Millisecond))...)
	check(t, err)
	t.Cleanup(cl.Close)
	return cl
}

// newTopic creates a topic that the first of replicas leads.
func newTopic(t *testing.T, name string, replicas ...*node) *topic {
	leader := replicas[0]
	tp := &topic{
		name: name, admin: kadm.NewClient(dial(t, leader)), brokerIDs: map[string]int32{}, offsets: map[string][]int64{},
	}
	testutil.Eventually(t, "all brokers are listed", func() bool {
		brokers, _ := tp.admin.ListBrokers(t.Context())
		for _, b := range brokers {
			tp.brokerIDs[b.Host] = b.NodeID
		}
		return len(brokers) == 4
	})
	_, err := tp.admin.CreateTopic(t.Context(), 1, 3, nil, name)
	check(t, err)
	tp.reassign(t, replicas...)
	// The producer depends only on the leader, so that the faults do not delay it.
	var id string
	testutil.Eventually(t, "the leader coordinates a transactional ID", func() bool {
		id = fmt.Sprint(name, time.Now().UnixNano())
		return tp.admin.FindTxnCoordinators(t.Context(), id)[id].Host == leader.ip
	})
	tp.producer = dial(t, leader, kgo.TransactionalID(id), kgo.ProducerBatchCompression(kgo.NoCompression()))
	return tp
}

// reassign waits until exactly the given replicas are in sync and the first one leads.
func (tp *topic) reassign(t *testing.T, replicas ...*node) {
	var ids []int32
	for _, n := range replicas {
		ids = append(ids, tp.brokerIDs[n.ip])
	}
	res, err := tp.admin.AlterPartitionAssignments(t.Context(), kadm.AlterPartitionAssignmentsReq{tp.name: {0: ids}})
	check(t, err)
	check(t, res.Error())
	testutil.Eventually(t, "the reassignment completes", func() bool {
		topics, _ := tp.admin.ListTopics(t.Context(), tp.name)
		p := topics[tp.name].Partitions[0]
		return slices.Equal(p.Replicas, ids) && len(p.ISR) == len(ids) && p.Leader == ids[0]
	})
}

// write aborts one record and commits another, each of the given size.
func (tp *topic) write(t *testing.T, sizeBytes int) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		r := &kgo.Record{Topic: tp.name, Value: make([]byte, sizeBytes)}
		check(t, tp.producer.BeginTransaction())
		check(t, tp.producer.ProduceSync(ctx, r).FirstErr())
		check(t, tp.producer.EndTransaction(ctx, end))
		tp.offsets[readUncommitted] = append(tp.offsets[readUncommitted], r.Offset)
		if end == kgo.TryCommit {
			tp.offsets[readCommitted] = append(tp.offsets[readCommitted], r.Offset)
		}
	}
}

// writeUntilResumed writes until the consumers receive new records. A reset to the end of the log would leave a gap.
func (tp *topic) writeUntilResumed(t *testing.T, consumers []*consumer) {
	tp.write(t, 0)
	position := tp.end()
	testutil.Eventually(t, "the consumers resume", func() bool {
		tp.write(t, 0)
		return reached(consumers, position)
	})
}

func (tp *topic) end() int64 { return slices.Max(tp.offsets[readCommitted]) + 1 }

func reached(consumers []*consumer, position int64) bool {
	return !slices.ContainsFunc(consumers, func(c *consumer) bool { return c.position() < position })
}

func (tp *topic) awaitConsumers(t *testing.T) {
	testutil.Eventually(t, "all consumers reach the end", func() bool { return reached(tp.consumers, tp.end()) })
}

// awaitReadsFrom waits until follower serves both records of one write to every consumer. A single record is larger
// than all batch headers and markers together, so those cannot make up for a consumer that reads from the leader.
func (tp *topic) awaitReadsFrom(t *testing.T, follower *node) {
	const sizeBytes = 16 << 10
	testutil.Eventually(t, "all consumers read from the follower", func() bool {
		before := follower.followerBytes(t)
		tp.write(t, sizeBytes)
		tp.awaitConsumers(t)
		return int(follower.followerBytes(t)-before)/sizeBytes == 2*len(tp.consumers)
	})
}

type openAgent func(context.Context) (*driver.Client, error)

// consumer holds the offset and arrival time of each record that a client has received.
type consumer struct {
	name, isolation string

	mu       sync.Mutex
	ready    bool
	offsets  []int64
	arrivals []time.Time
}

func startConsumer(t *testing.T, open openAgent, seed *node, topic, rack, isolation string) *consumer {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Minute)
	t.Cleanup(cancel)
	client, err := open(ctx)
	check(t, err)
	t.Cleanup(func() { check(t, client.Close()) })
	c := &consumer{name: client.Version + " " + isolation, isolation: isolation}
	config := map[string]string{"client.rack": rack, "isolation.level": isolation}
	if strings.HasPrefix(client.Name, "librdkafka") {
		config["fetch.wait.max.ms"] = "500" // the library's default, which the agent overrides
	}
	req := agent.Request{Op: agent.OpTail, Bootstrap: seed.addr(), Topic: topic, Assign: []int32{0}, Config: config}
	stop, err := client.Stream(ctx, req, c.handleEvent)
	check(t, err)
	t.Cleanup(func() {
		if _, err := stop(); err != nil || t.Failed() {
			t.Errorf("%s stopped at offset %d (%v):\n%s", c.name, c.position(), err, client.Log())
		}
	})
	testutil.Eventually(t, c.name+" is ready", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.ready
	})
	return c
}

func (c *consumer) handleEvent(e agent.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ready = c.ready || e.Ready
	if e.Record != nil {
		c.offsets, c.arrivals = append(c.offsets, e.Record.Offset), append(c.arrivals, time.Now())
	}
}

func (c *consumer) position() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.offsets) == 0 {
		return 0
	}
	return c.offsets[len(c.offsets)-1] + 1
}

// verify compares the received offsets with want, and logs the longest pause between records after since.
func (c *consumer) verify(t *testing.T, want []int64, since time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.offsets, want) {
		t.Errorf("%s received offsets %v, want %v", c.name, c.offsets, want)
	}
	var stall time.Duration
	for _, at := range c.arrivals {
		if at.After(since) {
			stall, since = max(stall, at.Sub(since)), at
		}
	}
	t.Logf("%s stalled for %.1f s", c.name, stall.Seconds())
}
