package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const scrapeInterval = 5 * time.Second

// clusterScale measures what an idle node costs as the cluster grows.
func (b *bench) clusterScale(ctx context.Context) {
	for _, nodes := range []int{3, 9, 24} {
		s := b.newScenario("cluster-scale", fmt.Sprint("nodes-", nodes), "All nodes are brokers, and three are "+
			"controllers. Each has 300 idle replicas and is scraped every 5 s. There is a storage quota, and one consumer "+
			"group per node. Figures are those of the median node. Sockets are peer connections, and requests exclude "+
			"pings and Raft.",
			"core %", "RSS MiB", "sockets", "requests/s", "max core %", "max sockets", "max requests/s")
		// A cluster that waits for its turn would compete for the CPUs, so each trial starts its own.
		trials := b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
			c, err := b.startCluster(ctx, v, clusterNodes)
			if err != nil {
				return nil, err
			}
			b.cleanup(c.stop)
			if err := c.populate(ctx, nodes); err != nil {
				return nil, err
			}
			return c.measureScraped(ctx, pick(b, 2, 4))
		})
		b.compare(ctx, s, comparison{variants: []variant{felixVariant}, maxTrials: 1, setUp: trials})
	}
}

// populate grows the cluster, and creates ten topics with ten shards and one consumer group for each node.
func (c *cluster) populate(ctx context.Context, nodes int) error {
	const topicsPerNode, partitions = 10, 10
	quota := apitypes.QuotaLimits{StorageBytes: new(int64(1 << 40))}
	err := errors.Join(c.pausePlacement(ctx), c.AddBrokers(ctx, nodes-len(c.Nodes)),
		c.CallAPI(ctx, http.MethodPatch, "/v1/tenants/default/quota", quota, nil))
	if err != nil {
		return err
	}
	return c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		var topics []string
		var records []*kgo.Record
		for i := range topicsPerNode * nodes {
			topics = append(topics, "idle"+strconv.Itoa(i))
			for p := range int32(partitions) {
				records = append(records, &kgo.Record{Topic: topics[i], Partition: p})
			}
		}
		admin := kadm.NewClient(cl)
		created, err := admin.CreateTopics(ctx, partitions, clusterNodes, nil, topics...)
		if err = errors.Join(err, created.Error()); err == nil {
			err = cl.ProduceSync(ctx, records...).FirstErr()
		}
		for i := 0; i < nodes && err == nil; i++ {
			var offsets kadm.Offsets
			for p := range int32(partitions) {
				offsets.AddOffset(topics[i], p, 0, -1)
			}
			err = admin.CommitAllOffsets(ctx, "group"+strconv.Itoa(i), offsets)
		}
		return err
	})
}

// scrape reads the metrics of all nodes, and returns the CPU time and the requests of each since its start.
func (c *cluster) scrape(ctx context.Context) (totals []report.Figures, err error) {
	for _, n := range c.Nodes {
		cpu, cpuErr := harness.CPUTime(n.PID())
		f := report.Figures{"core %": 100 * cpu.Seconds()}
		if requests, err := nodeMetric(ctx, n, "felix_peer_requests_total"); err == nil {
			f["requests/s"] = requests
		}
		totals, err = append(totals, f), errors.Join(err, cpuErr)
	}
	return totals, err
}

// measureScraped scrapes every node periodically. After two rounds, it measures the given number of rounds.
func (c *cluster) measureScraped(ctx context.Context, rounds int) (report.Figures, error) {
	const warmUp = 2
	var errs []error
	var samples [][]report.Figures
	var times []time.Time
	for tick := time.Tick(scrapeInterval); len(samples) <= warmUp+rounds && ctx.Err() == nil; {
		times = append(times, time.Now())
		totals, err := c.scrape(ctx)
		if samples, errs = append(samples, totals), append(errs, err); len(samples) <= warmUp+rounds {
			<-tick
		}
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	before, after := samples[warmUp], samples[warmUp+rounds]
	seconds, columns := times[warmUp+rounds].Sub(times[warmUp]).Seconds(), map[string][]float64{}
	for i, n := range c.Nodes {
		for column, value := range after[i] {
			columns[column] = append(columns[column], (value-before[i][column])/seconds)
		}
		m, memoryErr := harness.ReadMemory(n.PID())
		sockets, err := nodeMetric(ctx, n, "felix_peer_connections")
		columns["RSS MiB"] = append(columns["RSS MiB"], float64(m.RSS)/(1<<20))
		columns["sockets"], errs = append(columns["sockets"], sockets), append(errs, memoryErr, err)
	}
	f := report.Figures{}
	for column, values := range columns {
		slices.Sort(values)
		f[column], f["max "+column] = values[len(values)/2], values[len(values)-1]
	}
	return f, errors.Join(errs...)
}
