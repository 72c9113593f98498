package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// The references of the tiered scenarios. The first runs no Felix, but reads the objects that Felix has written.
var (
	downloadVariant = felixVariant.named("felix, HTTP download")
	untieredVariant = felixVariant.named("felix, untiered")
)

// tiered measures tiered storage with SeaweedFS on the same machine.
func (b *bench) tiered(ctx context.Context) {
	b.coldRead(ctx)
	b.latencyWhileUploading(ctx)
	b.diskReplacement(ctx)
}

// tieredProduceSpec returns a load for one partition. Its values are random, because SeaweedFS compresses text and
// would then be the limit of every scenario.
func tieredProduceSpec() load.Spec {
	spec := rawProduceSpec(64 << 10)
	spec.Partitions, spec.Producers, spec.Random = 1, 1, true
	return spec
}

// startS3 starts an object store that lasts until the end of the current scope, and configures v for it.
func (b *bench) startS3(ctx context.Context, v *variant) (*harness.S3, error) {
	dir, err := b.scratchDir("s3")
	if err != nil {
		return nil, err
	}
	s3, err := harness.StartS3(ctx, filepath.Dir(dir))
	if err != nil {
		return nil, err
	}
	b.cleanup(s3.Kill)
	v.Env = slices.Concat(v.Env, harness.TieredEnv(s3.Addr, "bench"))
	return s3, nil
}

// awaitLocalStart waits until the local start of a topic's only partition has reached offset.
func awaitLocalStart(ctx context.Context, admin *kadm.Client, topic string, offset int64) error {
	for {
		starts, err := admin.ListLocalLogStartOffsets(ctx, topic)
		if err = errors.Join(err, starts.Error()); err == nil && starts[topic][0].Offset >= offset {
			return nil
		}
		if timeout := harness.Sleep(ctx, 100*time.Millisecond); timeout != nil {
			return fmt.Errorf("wait for uploads: %w", errors.Join(timeout, err))
		}
	}
}

// storedDataset is a partition whose records are all in the object store. Its server is stopped.
type storedDataset struct {
	s3      *harness.S3
	config  server.Config
	spec    load.Spec // reads the partition
	written *load.Result
}

func (b *bench) coldRead(ctx context.Context) {
	s := b.newScenario("tiered", "cold-read", "One consumer reads a partition of 2 GiB that is only in SeaweedFS, with "+
		"the fetches of `consume/plaintext` and an empty cache. The reference downloads the same objects in turn, with "+
		"one GET each.", "MB/s", "core-s/GB", "store core-s/GB", "seconds")
	if s == nil {
		return
	}
	all := map[string]*storedDataset{} // by binary
	setUp := func(ctx context.Context, v variant) (_ trial, err error) {
		if all[v.Binary] == nil {
			if all[v.Binary], err = b.fillStore(ctx, v); err != nil {
				return nil, err
			}
		}
		d, read := all[v.Binary], b.fetchStored
		if strings.Contains(v.name, ",") {
			read = downloadStored
		}
		return func(ctx context.Context, _ time.Duration) (f report.Figures, err error) {
			before, beforeErr := harness.CPUTime(d.s3.PID())
			b.scoped(ctx, func(ctx context.Context) { f, err = read(ctx, d) })
			after, afterErr := harness.CPUTime(d.s3.PID())
			if err := errors.Join(err, beforeErr, afterErr); err != nil {
				return nil, err
			}
			f["store core-s/GB"] = (after - before).Seconds() / (float64(d.written.Bytes) / 1e9)
			return f, nil
		}, nil
	}
	b.compare(ctx, s, comparison{variants: []variant{felixVariant, downloadVariant}, setUp: setUp, noProfile: true})
	s.Compare("felix", downloadVariant.name, report.Higher("throughput", "MB/s"))
}

func (b *bench) fillStore(ctx context.Context, v variant) (*storedDataset, error) {
	s3, err := b.startS3(ctx, &v)
	if err != nil {
		return nil, err
	}
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	d := &storedDataset{s3: s3, config: v.Config, spec: tieredProduceSpec()}
	d.config.DataDir, d.spec.Topic = srv.DataDir, b.newTopicName()
	d.spec.Bytes = pick[int64](b, 100e6, 2<<30)
	configs := topicConfigs(-1)
	configs["remote.storage.enable"] = "true"
	if err := createTopics(ctx, srv, d.spec.TopicNames(), 1, configs); err != nil {
		return nil, err
	}
	if d.written, err = b.load(ctx, srv, d.spec); err != nil {
		return nil, err
	}
	err = withAdmin(ctx, srv, func(ctx context.Context, admin *kadm.Client) error {
		// This limit also uploads the active segment. Setting it earlier would make the objects smaller than a segment.
		limit := []kadm.AlterConfig{{Name: "local.retention.ms", Value: new("1")}}
		if _, err := admin.AlterTopicConfigs(ctx, limit, d.spec.Topic); err != nil {
			return err
		}
		return awaitLocalStart(ctx, admin, d.spec.Topic, d.written.AllRecords)
	})
	d.spec.Kind, d.spec.Bytes, d.spec.Once, d.spec.Seconds = load.Consume, 0, true, loadTimeout.Seconds()
	return d, errors.Join(err, errorOf(srv.Stop()))
}

// fetchStored reads the dataset through a new server process, whose cache is empty.
func (b *bench) fetchStored(ctx context.Context, d *storedDataset) (report.Figures, error) {
	srv, err := b.start(ctx, d.config)
	if err != nil {
		return nil, err
	}
	if err := checkRecords(ctx, srv, d.written.AllRecords, d.spec.Topic); err != nil {
		return nil, err
	}
	res, err := b.load(ctx, srv, d.spec)
	if err != nil {
		return nil, err
	}
	downloaded, err := harness.SumMetric(ctx, "felix_tier_downloaded_bytes_total", srv.Metrics)
	if err == nil && (res.Records != d.written.AllRecords || downloaded < float64(res.Bytes)) {
		err = fmt.Errorf("fetched %d of %d records, and downloaded %.0f bytes", res.Records, d.written.AllRecords, downloaded)
	}
	return throughput(res), errors.Join(err, errorOf(srv.Stop()))
}

// downloadStored downloads the dataset's objects. Like fetchStored, it counts only the bytes of the record values.
func downloadStored(ctx context.Context, d *storedDataset) (report.Figures, error) {
	objects, err := d.s3.List(ctx, "bench/")
	if err != nil {
		return nil, err
	}
	start, total := time.Now(), int64(0)
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		if strings.HasSuffix(name, ".records") {
			n, err := d.s3.Download(ctx, name, io.Discard)
			if err != nil {
				return nil, err
			}
			total += n
		}
	}
	seconds := time.Since(start).Seconds()
	if total < d.written.Bytes {
		return nil, fmt.Errorf("the objects hold only %d of %d bytes", total, d.written.Bytes)
	}
	return report.Figures{"MB/s": float64(d.written.Bytes) / 1e6 / seconds, "seconds": seconds}, nil
}

func (b *bench) latencyWhileUploading(ctx context.Context) {
	s := b.newScenario("tiered", "produce-latency", "franz-go, 1 KiB records at 10,000/s, open loop, no linger, "+
		"idempotent acks=all, 1 partition with 16 MiB segments, of which 32 MiB stay on disk. The tiered topic uploads "+
		"each segment to SeaweedFS, which shares the CPUs.",
		"ack p99 ms", "ack p50 ms", "ack p99.9 ms", "e2e p99 ms", "uploaded MB", "core-s/Mrec", "other cores")
	if s == nil {
		return
	}
	setUp := func(ctx context.Context, v variant) (trial, error) {
		tiered := !strings.Contains(v.name, ",")
		configs := map[string]string{"segment.bytes": strconv.Itoa(16 << 20)}
		if tiered {
			configs["remote.storage.enable"], configs["local.retention.bytes"] = "true", strconv.Itoa(32<<20)
			if _, err := b.startS3(ctx, &v); err != nil {
				return nil, err
			}
		} else {
			configs["retention.bytes"] = strconv.Itoa(32 << 20)
		}
		srv, err := b.start(ctx, v.Config)
		var claimWait time.Duration
		if tiered {
			claimWait = 16 * time.Second // a new node watches the bucket before its first claim
		}
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			// A shorter trial could end before the first upload.
			f, err := b.uploadLatencyTrial(ctx, srv, configs, claimWait, max(window, 4*time.Second))
			claimWait = min(claimWait, 5*time.Second)
			if err == nil && tiered && f["uploaded MB"] == 0 {
				err = errors.New("nothing was uploaded during the trial")
			}
			return f, err
		}, err
	}
	b.compare(ctx, s, comparison{variants: []variant{felixVariant, untieredVariant}, setUp: setUp, cost: "core-s/Mrec"})
	s.Compare("felix", untieredVariant.name, report.Lower("p99", "ack p99 ms"), report.Lower("p50", "ack p50 ms"))
}

// uploadLatencyTrial keeps its topic, because deleting the objects would disturb the next trial. The uploads of a new
// topic wait for the next claim of the bucket, so the load begins after claimWait.
func (b *bench) uploadLatencyTrial(
	ctx context.Context, srv *server.Server, configs map[string]string, claimWait, window time.Duration,
) (report.Figures, error) {
	const uploads = "felix_tier_uploaded_bytes_total"
	spec := load.Spec{
		Kind: load.Latency, Topic: b.newTopicName(), Partitions: 1, RecordBytes: 1024, Consumers: 1, Rate: 10_000,
		Random: true,
	}
	before, err := harness.SumMetric(ctx, uploads, srv.Metrics)
	err = errors.Join(err, createTopics(ctx, srv, spec.TopicNames(), 1, configs), harness.Sleep(ctx, claimWait))
	if err != nil {
		return nil, err
	}
	res, err := b.load(ctx, srv, timed(spec, window))
	if err != nil {
		return nil, err
	}
	after, err := harness.SumMetric(ctx, uploads, srv.Metrics)
	f := loadFigures(res)
	f["uploaded MB"] = (after - before) / 1e6
	// The pause lets the last upload finish.
	return f, errors.Join(err, checkRecords(ctx, srv, res.AllRecords, spec.Topic), harness.Sleep(ctx, 2*time.Second))
}

func (b *bench) diskReplacement(ctx context.Context) {
	s := b.newScenario("tiered", "replace-disk", fmt.Sprintf("A partition of %g GB has %d replicas on three nodes. A "+
		"follower is killed and its data directory deleted. The time runs from its launch until it is in sync. The "+
		"tiered topic keeps one segment of 256 MiB and the active one on disk.", b.replacedGB, b.replacedReplicas),
		"seconds", "copied MB")
	if s == nil {
		return
	}
	// The variants do not alternate, because the data of both may not fit on the disk.
	for _, v := range []variant{felixVariant, untieredVariant} {
		b.compare(ctx, s, comparison{variants: []variant{v}, setUp: b.setUpReplacement, noProfile: true})
	}
	s.Compare("felix", untieredVariant.name, report.Lower("time", "seconds"))
}

func (b *bench) setUpReplacement(ctx context.Context, v variant) (trial, error) {
	if b.replacedReplicas < 2 || b.replacedReplicas > clusterNodes {
		return nil, errors.New("-tiered-replicas must be 2 or 3")
	}
	tiered, configs := !strings.Contains(v.name, ","), topicConfigs(-1)
	size := int64(pick(b, min(b.replacedGB, 0.6), b.replacedGB) * 1e9)
	needed := size * int64(b.replacedReplicas)
	if tiered {
		configs["remote.storage.enable"], configs["local.retention.bytes"] = "true", strconv.Itoa(segmentBytes)
		needed = size
		if _, err := b.startS3(ctx, &v); err != nil {
			return nil, err
		}
	}
	if free, err := disk.FreeBytes(b.work); err != nil || free < needed+minFreeBytes {
		return nil, errors.Join(err, fmt.Errorf("%d GB are free and %d GB are needed: lower -tiered-gb or -tiered-replicas",
			free/1e9, (needed+minFreeBytes)/1e9))
	}
	c, err := b.startCluster(ctx, v, clusterNodes)
	if err != nil {
		return nil, err
	}
	b.cleanup(c.stop)
	spec := tieredProduceSpec()
	if spec.Topic, err = c.createTopicWith(ctx, 1, 1, b.replacedReplicas, configs); err != nil {
		return nil, err
	}
	// Waiting for the uploads after each gigabyte keeps them from falling behind and filling the disk.
	for written := int64(0); written < size; {
		spec.Bytes = min(size-written, 1e9)
		res, err := b.loadCluster(ctx, c, spec)
		if err != nil {
			return nil, err
		}
		written += res.Bytes
		if tiered {
			err = c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
				return awaitLocalStart(ctx, kadm.NewClient(cl), spec.Topic, (written-2*segmentBytes)/int64(spec.RecordBytes))
			})
		}
		if err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context, _ time.Duration) (report.Figures, error) { return c.replaceDisk(ctx) }, nil
}

// replaceDisk wipes the second node, and measures how long it takes to copy the first node's log.
func (c *cluster) replaceDisk(ctx context.Context) (report.Figures, error) {
	leader, follower := c.Nodes[0], c.Nodes[1]
	if err := errors.Join(follower.Kill(), os.RemoveAll(filepath.Join(c.DataDir(), follower.ID))); err != nil {
		return nil, err
	}
	syncDisks()
	ctx, cancel := context.WithTimeout(ctx, 5*clusterTimeout)
	defer cancel()
	start := time.Now()
	if err := follower.Restart(ctx); err != nil {
		return nil, err
	}
	for {
		// The sizes are needed too, because the report may still describe the follower before it was wiped.
		_, want, wantErr := disk.List(filepath.Join(c.DataDir(), leader.ID, "shards"), 0)
		_, copied, err := disk.List(filepath.Join(c.DataDir(), follower.ID, "shards"), 0)
		if err := errors.Join(err, wantErr); err != nil {
			return nil, err
		}
		if copied > want*99/100 && c.allInSync(ctx) {
			return report.Figures{"seconds": time.Since(start).Seconds(), "copied MB": float64(copied) / 1e6}, nil
		}
		if err := harness.Sleep(ctx, 20*time.Millisecond); err != nil {
			return nil, fmt.Errorf("copied %d of %d bytes: %w", copied, want, err)
		}
	}
}

// allInSync reports whether the first node considers all replicas in sync.
func (c *cluster) allInSync(ctx context.Context) bool {
	var page apitypes.ReplicationPage
	err := c.CallAPI(ctx, http.MethodGet, "/v1/placement/replication", nil, &page)
	return err == nil && !slices.ContainsFunc(page.Items, func(r apitypes.Replication) bool {
		return r.UnderReplicated || r.Offline != "" || len(r.Lagging)+len(r.Recovering) > 0
	})
}
