package slowlink

import (
	"bytes"
	"encoding/base64"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

// nativeCluster is a development cluster that a test uses through the Go client and felixctl.
type nativeCluster struct {
	*harness.Cluster
	t *testing.T
}

func startNativeCluster(t *testing.T, nodes int) nativeCluster {
	t.Helper()
	c, err := harness.StartCluster(t.Context(), harness.Felix, harness.ClusterOptions{Nodes: nodes, Dir: t.TempDir()})
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	return nativeCluster{c, t}
}

// ctl runs felixctl with its default timeout.
func (c nativeCluster) ctl(input []byte, args ...string) []byte {
	c.t.Helper()
	felix, err := harness.FelixBinary()
	must(c.t, err)
	cmd := exec.CommandContext(c.t.Context(), filepath.Join(filepath.Dir(felix), "felixctl"), args...)
	var stderr bytes.Buffer
	cmd.Env = append(os.Environ(), "FELIX_CLI_CONFIG="+c.DevFile("felixctl.toml"))
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("felixctl %s: %v: %s", strings.Join(args, " "), err, &stderr)
	}
	return out
}

func (c nativeCluster) connect(transport client.Transport) *client.Client {
	c.t.Helper()
	cl, _, err := client.Open(c.t.Context(), client.OpenOptions{
		File: c.DevFile("felixctl.toml"), Configure: func(cfg *client.Config) { cfg.Transport = transport },
	})
	must(c.t, err)
	c.t.Cleanup(func() { must(c.t, cl.Close()) })
	return cl
}

func (c nativeCluster) createTopic(name string, partitions int) client.Stream {
	c.t.Helper()
	c.ctl(nil, "topic", "create", name, "-p", strconv.Itoa(partitions))
	return client.Stream{Name: name}
}

// publishEvenly spreads count records over the shards, and returns the first failure.
func publishEvenly(t *testing.T, cl *client.Client, s client.Stream, o client.PublisherOptions, count, size int) error {
	t.Helper()
	shards, err := cl.Shards(t.Context(), s)
	if err != nil {
		return err
	}
	p, err := cl.NewPublisher(s, o)
	if err != nil {
		return err
	}
	results := make(chan error, count)
	for i := range count {
		r := client.Record{Value: incompressible(size), Shard: new(uint32(i % shards))}
		if err := p.PublishAsync(t.Context(), r, func(_ client.Ack, err error) { results <- err }); err != nil {
			return err
		}
	}
	for range count {
		if err := <-results; err != nil {
			return err
		}
	}
	return p.Close(t.Context())
}

func TestPublishToManyShardsOverQUIC(t *testing.T) { publishToManyShards(t, client.TransportQUIC) }
func TestPublishToManyShardsOverTCP(t *testing.T)  { publishToManyShards(t, client.TransportTCP) }

// If all shards sent their batches at once, each would take longer than the server allows for a frame. The publisher
// does not retry, so that a lost stream fails the test.
func publishToManyShards(t *testing.T, transport client.Transport) {
	isolate(t, func() {
		c := startNativeCluster(t, 1)
		s := c.createTopic("orders", 32)
		lift := limit(t, c.Addrs("native")...)
		o := client.PublisherOptions{Guarantee: client.AtMostOnce}
		must(t, publishEvenly(t, c.connect(transport), s, o, 900, 10_000))
		lift()
		expectStored(t, c.connect(transport), s, 900)
	})
}

func TestPublishWithoutAcksOverQUIC(t *testing.T) { publishWithoutAcks(t, client.TransportQUIC) }
func TestPublishWithoutAcksOverTCP(t *testing.T)  { publishWithoutAcks(t, client.TransportTCP) }

func publishWithoutAcks(t *testing.T, transport client.Transport) {
	isolate(t, func() {
		c := startNativeCluster(t, 1)
		s := c.createTopic("orders", 24)
		lift := limit(t, c.Addrs("native")...)
		o := client.PublisherOptions{Guarantee: client.AtMostOnce, Ack: client.AckNone}
		must(t, publishEvenly(t, c.connect(transport), s, o, 800, 10_000))
		lift()
		expectStored(t, c.connect(transport), s, 800)
	})
}

// expectStored checks the number of records in s.
func expectStored(t *testing.T, cl *client.Client, s client.Stream, want int) {
	t.Helper()
	shards, err := cl.Shards(t.Context(), s)
	must(t, err)
	got := 0
	for shard := range uint32(shards) {
		for _, err := range cl.Records(t.Context(), s, shard, client.ReadOptions{}) {
			must(t, err)
			got++
		}
	}
	if got != want {
		t.Errorf("%s has %d records, want %d", s, got, want)
	}
}

// randomLines returns count lines of 10,000 bytes.
func randomLines(count int) (lines []byte) {
	for range count {
		lines = append(base64.StdEncoding.AppendEncode(lines, incompressible(7500)), '\n')
	}
	return lines
}

func TestPubAndSubCommandsOverQUIC(t *testing.T) { pubAndSubCommands(t, "quic") }
func TestPubAndSubCommandsOverTCP(t *testing.T)  { pubAndSubCommands(t, "tcp") }

func pubAndSubCommands(t *testing.T, transport string) {
	isolate(t, func() {
		c := startNativeCluster(t, 3)
		c.createTopic("orders", 24)
		limit(t, c.Addrs("native")...)
		input := randomLines(800)
		c.ctl(input, "pub", "orders", "--transport", transport)
		out := c.ctl(nil, "sub", "orders", "--from", "earliest", "--exit", "--transport", transport)
		if len(out) != len(input) {
			t.Errorf("read %d bytes, want %d", len(out), len(input))
		}
	})
}

func TestSubscribeBesidePublisherOverQUIC(t *testing.T) {
	subscribeBesidePublisher(t, client.TransportQUIC)
}

func TestSubscribeBesidePublisherOverTCP(t *testing.T) {
	subscribeBesidePublisher(t, client.TransportTCP)
}

// The backlog and the publisher fill the queues of both directions, which delays the client's probes.
func subscribeBesidePublisher(t *testing.T, transport client.Transport) {
	isolate(t, func() {
		const backlog, added = 500, 500
		c := startNativeCluster(t, 3)
		s, cl := c.createTopic("orders", 24), c.connect(transport)
		must(t, publishEvenly(t, c.connect(transport), s, client.PublisherOptions{}, backlog, 10_000))
		limit(t, c.Addrs("native")...)
		var publishing errgroup.Group
		publishing.Go(func() error { return publishEvenly(t, cl, s, client.PublisherOptions{}, added, 10_000) })
		began := time.Now()
		sub, err := cl.Subscribe(t.Context(), s, client.SubscribeOptions{Start: client.Earliest()})
		must(t, err)
		t.Log("subscribed after", time.Since(began))
		for range backlog + added {
			_, err := sub.Next(t.Context())
			must(t, err)
		}
		must(t, publishing.Wait())
	})
}

func TestLargeResponsesOverQUIC(t *testing.T) { largeResponses(t, client.TransportQUIC) }
func TestLargeResponsesOverTCP(t *testing.T)  { largeResponses(t, client.TransportTCP) }

// Three responses of about 4 MB share the link, so each takes longer than RequestTimeout.
func largeResponses(t *testing.T, transport client.Transport) {
	isolate(t, func() {
		const records = 400
		c, ctx := startNativeCluster(t, 1), t.Context()
		s, cl, value := c.createTopic("orders", 1), c.connect(transport), incompressible(4_000_000)
		c.ctl(nil, "cache", "create", "blobs")
		must(t, cl.Cache("blobs").Put(ctx, "large", value, 0))
		must(t, publishEvenly(t, cl, s, client.PublisherOptions{}, records, 10_000))
		limit(t, c.Addrs("native")...)
		var calls errgroup.Group
		calls.Go(func() error {
			page, err := cl.Read(ctx, s, 0, client.ReadOptions{})
			if err == nil && len(page.Records) != records {
				t.Errorf("read %d records, want %d", len(page.Records), records)
			}
			return err
		})
		calls.Go(func() error {
			jobs, err := cl.Queue(s, "workers").Poll(ctx, 0, client.PollOptions{MaxJobs: records, Visibility: time.Hour})
			if err == nil && len(jobs) != records {
				t.Errorf("claimed %d jobs, want %d", len(jobs), records)
			}
			return err
		})
		calls.Go(func() error {
			got, err := cl.Cache("blobs").Get(ctx, "large")
			if err == nil && !bytes.Equal(got, value) {
				t.Error("the cache returned another value")
			}
			return err
		})
		must(t, calls.Wait())
	})
}

func TestQueuedCachePutsOverQUIC(t *testing.T) { queuedCachePuts(t, client.TransportQUIC) }
func TestQueuedCachePutsOverTCP(t *testing.T)  { queuedCachePuts(t, client.TransportTCP) }

// The last put waits longer than RequestTimeout for those before it.
func queuedCachePuts(t *testing.T, transport client.Transport) {
	isolate(t, func() {
		c := startNativeCluster(t, 1)
		c.ctl(nil, "cache", "create", "blobs")
		cache := c.connect(transport).Cache("blobs")
		limit(t, c.Addrs("native")...)
		var puts errgroup.Group
		for i := range 18 {
			puts.Go(func() error { return cache.Put(t.Context(), strconv.Itoa(i), incompressible(500_000), 0) })
		}
		must(t, puts.Wait())
	})
}
