package integration

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testhttp"
)

var logReadsMetric = regexp.MustCompile(`(?m)^felix_log_tail_(?:hits|misses)_total (\d+)$`)

// logReads returns the number of reads of the first node's logs.
func (c *httpCluster) logReads() (total int) {
	metrics := testhttp.Client{T: c.t, Addr: c.Nodes[0].Addrs().Metrics}.Call("GET /metrics", "")
	for _, m := range logReadsMetric.FindAllStringSubmatch(metrics.Body, -1) {
		n, _ := strconv.Atoi(m[1])
		total += n
	}
	return total
}

func TestLargeBatchIsNotReadAgainForEachJob(t *testing.T) {
	const records, first, jobs = 2000, 1000, 40
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		ctx, native := t.Context(), c.native()
		value := func(offset int) string { return fmt.Sprintf("%0100d", offset) }
		for topic, codec := range map[string]kgo.CompressionCodec{"gzip": kgo.GzipCompression(), "none": kgo.NoCompression()} {
			c.createTopic(topic, 1)
			producer := c.kafka(kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(codec), kgo.ManualFlushing())
			for i := range records {
				producer.Produce(ctx, kgo.KeyStringRecord(strconv.Itoa(i), value(i)), nil)
			}
			c.must(producer.Flush(ctx))
			queue := func(name string) *client.Queue { return native.Queue(client.Stream{Name: topic}, name) }
			for _, name := range []string{"native", "http", "share-" + topic} {
				_, err := queue(name).Seek(ctx, 0, client.FromOffset(first))
				c.must(err)
			}
			var share *kgo.Client
			readers := map[string]func(offset int) string{
				"native worker": func(int) string {
					polled, err := queue("native").Poll(ctx, 0, client.PollOptions{MaxJobs: 1})
					c.must(err)
					return string(polled[0].Value)
				},
				"HTTP worker": func(int) string {
					return *c.via[0].Call("POST /topics/"+topic+"/queues/http/claim", "{}").Records()[0].Value
				},
				"HTTP page": func(offset int) string {
					request := fmt.Sprintf("GET /topics/%s/partitions/0/records?limit=1&from=%d", topic, offset)
					return *c.via[0].Call(request, "").Records()[0].Value
				},
				"inspection": func(offset int) string {
					job, err := queue("native").Job(ctx, 0, int64(offset))
					c.must(err)
					return string(job.Record.Value)
				},
				"share consumer": func(int) string {
					if share == nil {
						share = c.kafka(kgo.ConsumeTopics(topic), kgo.ShareGroup("share-"+topic), kgo.ShareMaxRecords(1),
							kgo.ShareMaxRecordsStrict())
					}
					fetches := share.PollFetches(ctx)
					c.must(fetches.Err())
					return string(fetches.Records()[0].Value)
				},
			}
			for name, read := range readers {
				before := c.logReads()
				for offset := first; offset < first+jobs; offset++ {
					if got := read(offset); got != value(offset) {
						t.Fatalf("%s, %s: got %q at offset %d", topic, name, got, offset)
					}
				}
				if reads := c.logReads() - before; reads > jobs/4 {
					t.Errorf("%s, %s: %d reads of the log for %d jobs", topic, name, reads, jobs)
				}
			}
		}
		if c.logReads() == 0 {
			t.Error("no read was counted")
		}
	})
}
