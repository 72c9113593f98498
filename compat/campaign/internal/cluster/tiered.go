package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/ids"
)

const (
	tieredStream = "tiered"
	rereader     = "rereader"
)

// objectStore is the S3 server of a deployment. The nodes reach it through a proxy on the clients' address.
type objectStore struct {
	server *harness.S3
	proxy  *harness.S3Proxy
}

// open starts the store and configures the nodes of d for it. The caller must call close, even after an error.
func (s *objectStore) open(ctx context.Context, d *deployment) (err error) {
	dir := filepath.Join(d.dir, "s3")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if s.server, err = harness.StartS3(ctx, dir); err != nil {
		return err
	}
	if s.proxy, err = harness.StartS3Proxy(clientIP, s.server.Addr); err != nil {
		return err
	}
	for _, n := range d.all {
		n.env = append(n.env, harness.TieredEnv(s.proxy.Addr, "campaign")...)
	}
	return nil
}

func (s *objectStore) close() (err error) {
	if s.proxy != nil {
		err = s.proxy.Close()
	}
	if s.server != nil {
		err = errors.Join(err, s.server.CheckAlive(), s.server.Kill())
	}
	return err
}

// disturbStore returns a fault that affects the requests of all nodes.
func disturbStore(disturb func(*harness.S3Proxy)) func(target) (func() error, error) {
	return func(t target) (func() error, error) {
		proxy := t.d.store.proxy
		disturb(proxy)
		return func() error {
			proxy.Restore()
			return nil
		}, nil
	}
}

// tieredWorkload is a streamWorkload whose replicas keep only the last second or two on disk. One more reader starts
// again at offset 0 whenever it reaches the local start. The local start must rise after every fault.
type tieredWorkload struct {
	streamWorkload
	admin       *kadm.Client
	localStarts [streamShards]atomic.Int64 // the highest that were seen
	remoteReads atomic.Int64               // records that the rereader has received
	watchers    loops
}

func newTieredWorkload() *tieredWorkload {
	return &tieredWorkload{streamWorkload: streamWorkload{
		name: tieredStream, replicas: 3, consistency: "Quorum", agents: []openAgent{driver.Franz},
	}}
}

func (w *tieredWorkload) start(ctx context.Context, d *deployment) error {
	if err := w.streamWorkload.start(ctx, d); err != nil {
		return err
	}
	cl, err := d.dialKafka()
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	w.admin = kadm.NewClient(cl)
	topics, err := w.admin.ListTopics(ctx, w.name)
	if err := errors.Join(err, topics.Error()); err != nil {
		return err
	}
	d.replicas.expiring = append(d.replicas.expiring, ids.TopicID(topics[w.name].ID).String())
	w.watchers.repeat(ctx, 250*time.Millisecond, w.watchLocalStarts)
	w.watchers.repeat(ctx, time.Second, w.reread)
	// The limit is a size, because a record from a node with a fast clock would delay a limit by age.
	configs := map[string]string{"remote.storage.enable": "true", "segment.ms": "1000", "local.retention.bytes": "1"}
	return d.alterTopics(ctx, nil, configs, w.name)
}

func (w *tieredWorkload) watchLocalStarts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	starts, _ := w.admin.ListLocalLogStartOffsets(ctx, w.name) // fails during most faults
	starts.Each(func(start kadm.ListedOffset) {
		if start.Err == nil && start.Offset > w.localStarts[start.Partition].Load() {
			w.localStarts[start.Partition].Store(start.Offset)
		}
	})
}

// reread reads the records that are only in the store, and compares them with those that were read from disk.
func (w *tieredWorkload) reread(ctx context.Context) {
	ends, from := map[int32]int64{}, map[int32]kgo.Offset{}
	for shard := range int32(streamShards) {
		if end := w.localStarts[shard].Load(); end > 0 {
			ends[shard], from[shard] = end, kgo.NewOffset().At(0)
		}
	}
	if len(ends) == 0 {
		return
	}
	cl, err := w.d.dialKafka(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{w.name: from}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxWait(250*time.Millisecond))
	if err != nil {
		w.checker.Failf("%s: %v", rereader, err)
		return
	}
	defer cl.Close()
	var read [streamShards]int
	// The pause keeps this reader from using much CPU time.
	for len(ends) > 0 && harness.Sleep(ctx, 10*time.Millisecond) == nil {
		fetches := cl.PollFetches(ctx)
		fetches.EachError(func(_ string, shard int32, err error) {
			if isFatalFetchError(err) {
				w.checker.Failf("shard %d: %s: %v", shard, rereader, err)
			}
		})
		for r := range fetches.RecordsAll() {
			if r.Offset >= ends[r.Partition] {
				continue
			}
			w.checker.observeAt(rereader, r.Partition, read[r.Partition], r.Offset, r.Value)
			read[r.Partition]++
			w.remoteReads.Add(1)
			if r.Offset+1 == ends[r.Partition] {
				delete(ends, r.Partition)
			}
		}
	}
}

func (w *tieredWorkload) progress() map[string]int64 {
	counts := w.streamWorkload.progress()
	counts[rereader] = w.remoteReads.Load()
	for shard := range w.localStarts {
		counts[fmt.Sprint("local start of shard ", shard)] = w.localStarts[shard].Load()
	}
	return counts
}

func (w *tieredWorkload) finish(ctx context.Context) (string, error) {
	w.watchers.stop()
	summary, err := w.streamWorkload.finish(ctx)
	if err != nil {
		return "", err
	}
	var remote int64
	for shard := range w.localStarts {
		start := w.localStarts[shard].Load()
		if remote += start; start == 0 {
			w.checker.Failf("shard %d: the local start never rose", shard)
		}
	}
	// A node's cache is empty when it starts, so the final reader's records were downloaded by a running process.
	downloaded, err := harness.SumMetric(ctx, "felix_tier_downloaded_bytes_total", w.d.addresses("", metricsPort)...)
	if err == nil && downloaded == 0 {
		w.checker.Failf("no node has read from the object store")
	}
	return fmt.Sprintf("%s, %d only in the store, %d reads of those", summary, remote, w.remoteReads.Load()), err
}
