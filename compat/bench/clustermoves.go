package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

// shardMoves measures planned moves on clusters that have one more node than a shard has replicas.
func (b *bench) shardMoves(ctx context.Context) {
	all := b.newClusters(clusterNodes+1, kafkaVariant, felixVariant)
	b.cutOver(ctx, all, "plain", client.AtMostOnce)
	b.cutOver(ctx, all, "idempotent", client.Idempotent)
	b.drainNode(ctx, all)
}

// cutOver measures how long a move stalls a native publisher. An AtMostOnce publisher never retries, so it reports
// every rejection.
func (b *bench) cutOver(ctx context.Context, all clusters, name string, guarantee client.Guarantee) {
	moves := pick(b, 10, 100)
	s := b.newScenario("cluster-moves", "cut-over/"+name, fmt.Sprintf("Slowest publish during each of %d moves of a "+
		"Quorum shard with 3 replicas. Go client, one record at a time, up to 1,000/s.", moves),
		"p50 ms", "p99 ms", "max ms", "rejected")
	if s == nil {
		return
	}
	run := func(ctx context.Context, c *cluster, _ time.Duration) (report.Figures, error) {
		return c.moveUnderLoad(ctx, moves, guarantee)
	}
	c := b.clusterComparison(all, "", clusterTrials(run))
	c.variants, c.maxTrials = []variant{felixVariant}, 1
	b.compare(ctx, s, c)
	if s.Has("felix", "p99 ms") {
		s.AtMost("p99 stall ms", s.Median("felix", "p99 ms"), 50)
		s.AtMost("rejected publishes", s.Median("felix", "rejected"), 0)
	}
}

// pausePlacement keeps a Felix cluster from moving shards to its spare node.
func (c *cluster) pausePlacement(ctx context.Context) error {
	if c.Kind != harness.Felix {
		return nil
	}
	return c.CallAPI(ctx, http.MethodPost, "/v1/placement/pause", nil, nil)
}

func (c *cluster) moveUnderLoad(ctx context.Context, moves int, guarantee client.Guarantee) (report.Figures, error) {
	if err := c.pausePlacement(ctx); err != nil {
		return nil, err
	}
	cl, err := client.Connect(ctx, client.Config{
		Addrs: c.Addrs("native"), CAFile: c.DevFile("ca.pem"), Token: client.TokenFile(c.DevFile("token")),
	})
	if err != nil {
		return nil, err
	}
	var m stallMeter
	err = c.withTopic(ctx, 1, 1, func(topic string) error {
		p, err := cl.NewPublisher(client.Stream{Name: topic}, client.PublisherOptions{Guarantee: guarantee})
		if err == nil {
			_, err = p.Publish(ctx, client.Record{Value: []byte("connect")})
		}
		for i := 0; i < moves && err == nil; i++ {
			err = m.publishDuring(ctx, p, func() error { return c.MoveAway(ctx, topic) })
		}
		return err
	})
	f := report.Figures{"rejected": float64(m.rejected)}
	quantiles(f, "", new(load.QuantilesOf(&m.stalls)))
	return f, errors.Join(err, cl.Close())
}

// stallMeter records the slowest publish of each move.
type stallMeter struct {
	stalls   hist.Hist
	rejected int
}

func (m *stallMeter) publishDuring(ctx context.Context, p *client.Publisher, move func() error) error {
	done := make(chan error, 1)
	go func() { done <- move() }()
	var slowest time.Duration
	for tick, value := time.Tick(time.Millisecond), make([]byte, 100); len(done) == 0; <-tick {
		start := time.Now()
		if _, err := p.Publish(ctx, client.Record{Value: value}); err != nil {
			m.rejected++
		}
		slowest = max(slowest, time.Since(start))
	}
	m.stalls.Add(slowest)
	return <-done
}

// drainNode compares a Felix drain with the equivalent Kafka reassignment.
func (b *bench) drainNode(ctx context.Context, all clusters) {
	partitions, size := pick(b, 50, 1000), pick[int64](b, 20<<20, 2<<30)
	s := b.newScenario("cluster-moves", "drain", fmt.Sprintf("Time to move a node's %d MiB in %d partitions to an "+
		"empty node, with 3 replicas, no throttle and a 1,000 records/s producer.", size>>20, partitions),
		"seconds", stallColumn)
	if s == nil {
		return
	}
	b.compare(ctx, s, b.clusterComparison(all, "seconds", func(ctx context.Context, _ variant, c *cluster) (trial, error) {
		pauseErr := c.pausePlacement(ctx)
		topic, err := c.createNonEmptyTopic(ctx, partitions)
		if err := errors.Join(pauseErr, err); err != nil {
			return nil, err
		}
		d := &drainer{c: c, load: pacedProducer{topic: topic, partitions: partitions, recordsPerTick: 10}}
		return d.trial, d.fill(ctx, size)
	}))
	s.Compare("felix", "kafka", report.Lower("time", "seconds", 0.5))
}

// drainer moves a topic's replicas back and forth between the last two nodes of a cluster.
type drainer struct {
	c      *cluster
	load   pacedProducer
	trials int
}

// fill writes size bytes of 1 KiB records, one partition after the other.
func (d *drainer) fill(ctx context.Context, size int64) error {
	return d.c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) (err error) {
		value, records := make([]byte, 1024), make([]*kgo.Record, size/1024/int64(d.load.partitions))
		for p := 0; p < d.load.partitions && err == nil; p++ {
			for i := range records {
				records[i] = &kgo.Record{Topic: d.load.topic, Partition: int32(p), Value: value}
			}
			err = cl.ProduceSync(ctx, records...).FirstErr()
		}
		return err
	})
}

func (d *drainer) trial(ctx context.Context, _ time.Duration) (report.Figures, error) {
	c, f := d.c, report.Figures{}
	from, to := clusterNodes-1+d.trials%2, clusterNodes-d.trials%2
	d.trials++
	begin := d.drain
	if c.Kind == harness.Kafka {
		begin = d.reassign
	}
	stall, err := d.load.runDuring(ctx, c, func() error {
		start := time.Now()
		defer func() { f["seconds"] = time.Since(start).Seconds() }()
		if err := begin(ctx, from, to); err != nil {
			return err
		}
		return c.await(ctx, "the drain", func(m kadm.Metadata) bool {
			all := m.Topics[d.load.topic].Partitions.Sorted()
			return len(all) > 0 && !slices.ContainsFunc(all, func(p kadm.PartitionDetail) bool {
				return slices.Contains(p.Replicas, c.brokerIDs[from])
			})
		})
	})
	f[stallColumn] = float64(stall.Milliseconds())
	return f, errors.Join(err, harness.Sleep(ctx, time.Second)) // the node deletes its files in the background
}

// drain makes the node at index to, which the previous trial drained, the only possible destination.
func (d *drainer) drain(ctx context.Context, from, to int) error {
	c := d.c
	return errors.Join(c.pausePlacement(ctx),
		c.CallAPI(ctx, http.MethodPatch, "/v1/nodes/"+c.Nodes[to].ID, map[string]string{"lifecycle": "live"}, nil),
		c.CallAPI(ctx, http.MethodPost, "/v1/nodes/"+c.Nodes[from].ID+"/drain", nil, nil),
		c.CallAPI(ctx, http.MethodPost, "/v1/placement/resume", nil, nil))
}

// reassign replaces the node at index from in every replica set.
func (d *drainer) reassign(ctx context.Context, from, to int) error {
	return d.c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		admin := kadm.NewClient(cl)
		m, err := admin.Metadata(ctx, d.load.topic)
		if err != nil {
			return err
		}
		var req kadm.AlterPartitionAssignmentsReq
		for _, p := range m.Topics[d.load.topic].Partitions {
			replicas := slices.Clone(p.Replicas)
			replicas[slices.Index(replicas, d.c.brokerIDs[from])] = d.c.brokerIDs[to]
			req.Assign(p.Topic, p.Partition, replicas)
		}
		responses, err := admin.AlterPartitionAssignments(ctx, req)
		return errors.Join(err, responses.Error())
	})
}
