package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

type opener = func(context.Context) (*driver.Client, error)

func startAgent(t *testing.T, open opener) *driver.Client {
	c, err := open(t.Context())
	must(t, err)
	t.Cleanup(func() { _ = c.Close() }) // an agent is killed if a failed test leaves it busy
	return c
}

// consumer reads partition 0 of a topic with a client library.
type consumer struct {
	t      *testing.T
	client *driver.Client
	req    agent.Request
	stop   func() (agent.Response, error)

	mu      sync.Mutex
	ready   bool    // an assigned consumer has found the end
	offsets []int64 // since the last start
}

func (c *consumer) String() string {
	return fmt.Sprintf("%s (%s of %s, group %+v)", c.client.Name, c.req.Op, c.req.Topic, c.req.Group)
}

func (c *consumer) start(addr string) {
	c.req.Bootstrap, c.offsets = addr, nil
	var err error
	c.stop, err = c.client.Stream(c.t.Context(), c.req, func(e agent.Event) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.ready = c.ready || e.Ready
		if e.Record != nil {
			c.offsets = append(c.offsets, e.Record.Offset)
		}
	})
	must(c.t, err)
}

func (c *consumer) await(what string, reached func() bool) {
	c.t.Helper()
	eventually(c.t, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		if !reached() {
			return fmt.Errorf("%v has not reached %s, and got %v\n%s", c, what, c.offsets, c.client.Log())
		}
		return nil
	})
}

// expect checks that the consumer gets exactly the offsets from first to last.
func (c *consumer) expect(first, last int64) {
	c.t.Helper()
	var want, got []int64
	for offset := first; offset <= last; offset++ {
		want = append(want, offset)
	}
	c.await(fmt.Sprint("offset ", last), func() bool {
		got = slices.Clone(c.offsets)
		return slices.Contains(got, last)
	})
	if !slices.Equal(got, want) {
		c.t.Errorf("%v got %v, want %v", c, got, want)
	}
}

func (c *consumer) close() {
	c.t.Helper()
	if _, err := c.stop(); err != nil {
		c.t.Errorf("%v: %v", c, err)
	}
}

// testConsumersContinue lets consumers read offsets 0 to 9 on Kafka. The promoted topics also have 10 to 19 from Kafka,
// and 20 from Felix. Group members are restarted, and consumers with assigned partitions are moved by the proxy.
func testConsumersContinue(t *testing.T, source *peer, kafka harness.Server, proxy *proxy) {
	felix, ctx := startTarget(t, 1), t.Context()
	topics := []string{"epoch0", "epoch50"}
	write := func(to *peer, first, last int) {
		for i := first; i <= last; i++ {
			for _, topic := range topics {
				produce(t, to.client, topic, strconv.Itoa(i))
			}
		}
	}
	var members, assigned []*consumer
	for _, topic := range topics {
		source.createTopic(topic)
		for _, open := range []opener{driver.Java, driver.Rdkafka2, driver.Franz} {
			group := &agent.Group{ID: fmt.Sprint("group", len(members)), Commit: true}
			req := agent.Request{Op: agent.OpMember, Topic: topic, Group: group}
			members = append(members, &consumer{t: t, client: startAgent(t, open), req: req})
		}
		// franz-go is missing because it never accepts a new topic ID.
		for _, open := range []opener{driver.Java, driver.Rdkafka2} {
			req := agent.Request{
				Op: agent.OpTail, Topic: topic, Assign: []int32{0}, Config: map[string]string{"reconnect.backoff.max.ms": "500"},
			}
			assigned = append(assigned, &consumer{t: t, client: startAgent(t, open), req: req})
		}
	}
	worker := &consumer{t: t, client: startAgent(t, driver.Java), req: agent.Request{
		Op: agent.OpMember, Topic: "epoch50", Group: &agent.Group{ID: "workers", Share: true},
	}}
	source.raiseLeaderEpoch(kafka.ListenerAddr("controller"), "epoch50", 50)
	source.shareFromEarliest("workers")
	felix.ctl("mirror create m --topics epoch.* --from " + source.addr)

	for _, c := range assigned {
		c.start(proxy.addr())
	}
	for _, c := range assigned {
		c.await("the end", func() bool { return c.ready })
	}
	write(source, 0, 4)
	groups := append(slices.Clone(members), worker)
	for _, c := range groups {
		c.start(source.addr)
	}
	// The start offset that Kafka reports trails the last acknowledgement, so it takes two to move it.
	worker.expect(0, 4)
	write(source, 5, 9)
	for _, c := range slices.Concat(groups, assigned) {
		c.expect(0, 9)
	}
	for _, c := range members {
		eventually(t, func() error {
			offsets, err := source.admin.FetchOffsets(ctx, c.req.Group.ID)
			if o, _ := offsets.Lookup(c.req.Topic, 0); o.At != 10 {
				return errors.Join(err, fmt.Errorf("%v has committed offset %d", c, o.At))
			}
			return nil
		})
	}
	for _, c := range groups {
		c.close()
	}
	proxy.switchTo("")
	write(source, 10, 19)
	felix.ctl("mirror promote m", "writable")
	write(felix.peer, 20, 20)
	copied, err := (&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers",
		ConfigNames: []string{"share.auto.offset.reset"},
	}}}).RequestWith(ctx, felix.dial())
	must(t, err)
	if got := *copied.Resources[0].Configs[0].Value; got != "earliest" {
		t.Errorf("the share group's share.auto.offset.reset is %s, but earliest on Kafka", got)
	}

	proxy.switchTo(felix.addr)
	for _, c := range groups {
		c.start(felix.addr)
	}
	for _, c := range members {
		c.expect(10, 20)
		c.close()
	}
	for _, c := range assigned {
		c.expect(0, 20)
		c.close()
	}
	described, err := source.admin.DescribeShareGroupOffsets(ctx, "workers")
	must(t, errors.Join(err, described["workers"].Err))
	start := described["workers"].Offsets["epoch50"][0].StartOffset
	if start <= 0 || start > 10 {
		t.Fatalf("the share group's start offset on Kafka is %d, want 1 to 10", start)
	}
	worker.expect(start, 20)
	worker.close()
}

// shareFromEarliest makes a new share group start at the beginning of its partitions.
func (p *peer) shareFromEarliest(group string) {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: new("earliest")}},
	}}
	resp, err := req.RequestWith(p.t.Context(), p.client)
	must(p.t, err)
	must(p.t, kerr.ErrorForCode(resp.Resources[0].ErrorCode))
}

// raiseLeaderEpoch raises the epoch of partition 0 on a single Kafka broker. Kafka increments it whenever a replica is
// removed, so this adds one on a broker that never starts, and cancels the reassignment.
func (p *peer) raiseLeaderEpoch(controllerAddr, topic string, epoch int32) {
	t, ctx := p.t, p.t.Context()
	p.registerBroker(controllerAddr, 2)
	for range epoch {
		for _, replicas := range [][]int32{{1, 2}, nil} {
			res, err := p.admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topic: {0: replicas}})
			must(t, errors.Join(err, res.Error()))
		}
	}
	eventually(t, func() error {
		m, err := p.admin.Metadata(ctx, topic)
		if got := m.Topics[topic].Partitions[0].LeaderEpoch; got != epoch {
			return errors.Join(err, fmt.Errorf("the leader epoch is %d, want %d", got, epoch))
		}
		return nil
	})
}

// registerBroker registers a broker with Kafka's controller. It stays fenced, so clients never see it.
func (p *peer) registerBroker(controllerAddr string, id int32) {
	t, ctx := p.t, p.t.Context()
	cluster, err := p.admin.BrokerMetadata(ctx)
	must(t, err)
	controller := p.dial(kgo.SeedBrokers(controllerAddr), kgo.MaxVersions(nil)).SeedBrokers()[0]
	versions, err := (&kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1", NodeID: -1}).
		RequestWith(ctx, controller)
	must(t, err)
	req := kmsg.NewPtrBrokerRegistrationRequest()
	req.BrokerID, req.ClusterID, req.IncarnationID, req.LogDirs = id, cluster.Cluster, [16]byte{1}, [][16]byte{{1}}
	req.Listeners = []kmsg.BrokerRegistrationRequestListener{{Name: "PLAINTEXT", Host: "127.0.0.1", Port: 1}}
	for _, f := range versions.SupportedFeatures {
		req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{
			Name: f.Name, MinSupportedVersion: f.MinVersion, MaxSupportedVersion: f.MaxVersion,
		})
	}
	resp, err := req.RequestWith(ctx, controller)
	must(t, err)
	must(t, kerr.ErrorForCode(resp.ErrorCode))
}
