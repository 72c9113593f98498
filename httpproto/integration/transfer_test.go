package integration

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestStalledHTTPClientLosesTheMemoryThatOthersNeed(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 1)
		c.createCache("c")
		value := strings.Repeat("x", 8_500_000)
		upload := c.send("PUT /caches/c/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 12000000\r\n\r\n%s", value)
		synctest.Wait()
		c.via[0].Expect(200, "", "GET /topics/jobs/partitions/0/records", "")
		if got, _ := io.ReadAll(upload); !strings.Contains(string(got), "too slowly") {
			t.Errorf("the upload got %q", got)
		}
		c.via[0].Expect(204, "", "PUT /caches/c/keys/k", value)
		download := c.send("GET /caches/c/keys/k HTTP/1.1\r\nHost: localhost\r\n\r\n")
		_, err := download.Read(make([]byte, 1))
		c.must(err)
		c.via[0].Expect(200, "", "GET /caches/c/keys/k", "")
	}, servertest.WithSetting("memory_budget_bytes", "268435456"))
}

func TestHTTPDeliversEveryJobOfALargeCompressedBatch(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 1)
		kafka := c.kafka(kgo.DefaultProduceTopic("jobs"), kgo.ProducerBatchMaxBytes(8<<20), kgo.ManualFlushing(),
			kgo.ProducerBatchCompression(kgo.GzipCompression())) // pooled zstd decoders cannot cross synctest bubbles
		values := []string{"first", strings.Repeat("x", 3<<20), "last"}
		for _, v := range values {
			kafka.Produce(t.Context(), kgo.StringRecord(v), nil)
		}
		c.must(kafka.Flush(t.Context()))
		for _, v := range values {
			c.via[0].Expect(200, v, jobsQueue+"claim", `{"count":3}`)
		}
		c.via[0].Expect(200, "last", "GET /topics/jobs/partitions/0/records?from=2", "")
	})
}
