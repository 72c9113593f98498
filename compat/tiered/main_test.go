package tiered

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

const (
	topic       = "events"
	recordBytes = 4000
	// segmentRecords is slightly more than a segment of a cluster's topic holds.
	segmentRecords = 1 << 20 / recordBytes
)

// s3 is shared by all tests, because it can take 15 s to start.
var s3 *harness.S3

func TestMain(m *testing.M) {
	if p := os.Getenv("PEER"); p != "" && p != string(harness.Felix) {
		fmt.Fprintln(os.Stderr, "tiered: skipped because PEER is not felix")
		return
	}
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "tiered:", err)
		code = 1
	}
	os.Exit(code)
}

func run(m *testing.M) (code int, err error) {
	dir, err := os.MkdirTemp("", "felix-s3-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if s3, err = harness.StartS3(context.Background(), dir); err != nil {
		return 0, err
	}
	code = m.Run()
	return code, errors.Join(s3.CheckAlive(), s3.Kill())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	testutil.EventuallyWithin(t, time.Minute, what, done)
}

// cluster is a Felix cluster with one tiered partition that has a replica on each node.
type cluster struct {
	*harness.Cluster
	t      *testing.T
	proxy  *harness.S3Proxy
	prefix string // of the cluster's objects
	kafka  *kgo.Client
	admin  *kadm.Client
}

// startCluster starts three nodes, whose topic has segments of 1 MiB and keeps only the last on disk.
func startCluster(t *testing.T) *cluster {
	return startClusterWith(t, harness.ClusterOptions{Nodes: 3}, 1<<20, 1)
}

func startClusterWith(t *testing.T, o harness.ClusterOptions, segmentBytes, localBytes int) *cluster {
	proxy, err := harness.StartS3Proxy("127.0.0.1", s3.Addr)
	must(t, err)
	t.Cleanup(func() { must(t, proxy.Close()) })
	c := &cluster{t: t, proxy: proxy, prefix: rand.Text()}
	o.FelixEnv = append(harness.TieredEnv(proxy.Addr, c.prefix), o.FelixEnv...)
	c.Cluster, err = harness.StartCluster(t.Context(), harness.Felix, o)
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	c.kafka = c.dial()
	c.admin = kadm.NewClient(c.kafka)
	configs := map[string]*string{
		"remote.storage.enable": new("true"), "segment.bytes": new(fmt.Sprint(segmentBytes)),
		"local.retention.bytes": new(fmt.Sprint(localBytes)),
	}
	await(t, "the nodes to agree on the store", func() bool {
		if _, err = c.admin.CreateTopic(t.Context(), 1, int16(o.Nodes), configs, topic); err != nil {
			t.Log("create the topic:", err)
			_ = harness.Sleep(t.Context(), time.Second)
		}
		return err == nil
	})
	return c
}

func (c *cluster) dial(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.Addrs("kafka")...), kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(128<<10),
		kgo.MetadataMinAge(100*time.Millisecond))...)
	must(c.t, err)
	c.t.Cleanup(cl.Close)
	return cl
}

// padding has no line break. It is random, because SeaweedFS spends much CPU time on data that looks compressible.
var padding = func() []byte {
	b := make([]byte, recordBytes)
	_, _ = rand.Read(b) // never fails
	return bytes.ReplaceAll(b, []byte("\n"), []byte(" "))
}()

// value returns the value of the record with the given label.
func value(label string) []byte { return append([]byte(label+" "), padding[len(label)+1:]...) }

// labels returns the labels kind-from to kind-end, exclusive.
func labels(kind string, from, end int) (all []string) {
	for i := from; i < end; i++ {
		all = append(all, fmt.Sprint(kind, "-", i))
	}
	return all
}

// produce writes one record for each label, and returns the labels.
func (c *cluster) produce(cl *kgo.Client, labels []string) []string {
	c.t.Helper()
	var records []*kgo.Record
	for _, label := range labels {
		records = append(records, &kgo.Record{Value: value(label)})
	}
	must(c.t, cl.ProduceSync(c.t.Context(), records...).FirstErr())
	return labels
}

// offset returns the partition's offset in the result of a kadm method.
func (c *cluster) offset(list func(context.Context, ...string) (kadm.ListedOffsets, error)) int64 {
	c.t.Helper()
	offsets, err := list(c.t.Context(), topic)
	must(c.t, errors.Join(err, offsets.Error()))
	return offsets[topic][0].Offset
}

func (c *cluster) localStart() int64 { return c.offset(c.admin.ListLocalLogStartOffsets) }

// awaitTiered waits until all but the last two segments are only in the store.
func (c *cluster) awaitTiered() {
	c.t.Helper()
	goal := c.offset(c.admin.ListEndOffsets) - 2*segmentRecords
	await(c.t, fmt.Sprint("the local start to reach ", goal), func() bool { return c.localStart() >= goal })
}

// metric returns the sum of a metric over all nodes.
func (c *cluster) metric(name string) float64 {
	c.t.Helper()
	sum, err := harness.SumMetric(c.t.Context(), name, c.Addrs("metrics")...)
	must(c.t, err)
	return sum
}

// objects returns the names of the cluster's objects, without the one that identifies the store.
func (c *cluster) objects() (names []string) {
	c.t.Helper()
	sizes, err := s3.List(c.t.Context(), c.prefix+"/")
	must(c.t, err)
	for name := range sizes {
		if !strings.Contains(name, "/store/") {
			names = append(names, name)
		}
	}
	return names
}
