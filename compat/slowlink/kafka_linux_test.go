package slowlink

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/compat/harness"
)

// kafkaCluster is a development cluster for the tests of Kafka clients. felixctl keeps its default timeout of ten
// seconds, in which the link carries 2.5 MB.
type kafkaCluster struct {
	*harness.Cluster
	t *testing.T
}

func startKafkaCluster(t *testing.T, nodes int) kafkaCluster {
	t.Helper()
	c, err := harness.StartCluster(t.Context(), harness.Felix,
		harness.ClusterOptions{Nodes: nodes, FelixEnv: harness.FastFelixEnv()})
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	return kafkaCluster{c, t}
}

// felixctl runs a command that must succeed, and returns its standard output.
func (c kafkaCluster) felixctl(input string, args ...string) string {
	c.t.Helper()
	felix, err := harness.FelixBinary()
	must(c.t, err)
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(felix), "felixctl"), args...)
	cmd.Env = append(os.Environ(), "FELIX_CLI_CONFIG="+c.DevFile("felixctl.toml"))
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("felixctl %v: %v\n%s", args, err, &stderr)
	}
	return string(out)
}

func (c kafkaCluster) client(opts ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.Addrs("kafka")...))...)
	must(c.t, err)
	c.t.Cleanup(client.Close)
	return client
}

// fill creates a topic with one replica, and writes count batches to its partitions in turn. Each has one record.
func (c kafkaCluster) fill(topic string, partitions, count, recordBytes int) {
	c.t.Helper()
	c.felixctl("", "topic", "create", topic, "-p", strconv.Itoa(partitions), "-r", "1", "-c", "max.message.bytes=16000000")
	client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(16_000_000),
		kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
	for i := range count {
		r := &kgo.Record{Topic: topic, Partition: int32(i % partitions), Value: []byte(randomText(recordBytes))}
		must(c.t, client.ProduceSync(c.t.Context(), r).FirstErr())
	}
}

// countRecords returns the number of records in a topic, or 0 if it does not exist yet.
func countRecords(ctx context.Context, client *kgo.Client, topic string) (n int) {
	ends, _ := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	ends.Each(func(o kadm.ListedOffset) { n += int(max(o.Offset, 0)) })
	return n
}

func randomText(n int) string { return base64.StdEncoding.EncodeToString(incompressible(n))[:n] }

func expectLines(t *testing.T, out string, want int) {
	t.Helper()
	if got := strings.Count(out, "\n"); got != want {
		t.Errorf("got %d lines, want %d", got, want)
	}
}

func TestConsumePrintsFirstRecordsOfLargeTopic(t *testing.T) {
	isolate(t, func() {
		c := startKafkaCluster(t, 1)
		c.fill("t", 48, 480, 100_000) // more than the link carries before the command is killed
		limit(t, c.Addrs("kafka")...)
		expectLines(t, c.felixctl("", "consume", "t", "--count", "5"), 5)
	})
}

func TestConsumeInGroupReadsToTheEnd(t *testing.T) {
	isolate(t, func() {
		c := startKafkaCluster(t, 1)
		c.fill("t", 24, 240, 20_000)
		limit(t, c.Addrs("kafka")...)
		expectLines(t, c.felixctl("", "consume", "t", "--exit", "--group", "g"), 240)
	})
}

func TestProduceWritesToManyPartitions(t *testing.T) {
	isolate(t, func() {
		c := startKafkaCluster(t, 1)
		c.fill("t", 24, 0, 0)
		var input strings.Builder
		for range 30_000 {
			input.WriteString(randomText(250) + "\n")
		}
		lift := limit(t, c.Addrs("kafka")...)
		c.felixctl(input.String(), "produce", "t")
		lift()
		if got := countRecords(t.Context(), c.client(), "t"); got != 30_000 {
			t.Errorf("the topic has %d records, want 30000", got)
		}
	})
}

func TestProduceAndConsumeMoveOneLargeBatch(t *testing.T) {
	isolate(t, func() {
		c := startKafkaCluster(t, 1)
		c.fill("t", 1, 0, 0)
		limit(t, c.Addrs("kafka")...)
		record := randomText(4_000_000)
		c.felixctl(record, "produce", "t", "--whole")
		if got := c.felixctl("", "consume", "t", "--exit"); got != record+"\n" {
			t.Errorf("got %d bytes that differ from the record", len(got))
		}
	})
}

func TestACLCommandsReadLongList(t *testing.T) {
	isolate(t, func() {
		source, target := startKafkaCluster(t, 1), startKafkaCluster(t, 1)
		names := make([]string, 4500)
		for i := range names {
			names[i] = fmt.Sprintf("%0200d", i)
		}
		token, err := os.ReadFile(source.DevFile("token"))
		must(t, err)
		login := plain.Auth{User: "default", Pass: strings.TrimSpace(string(token))}
		created, err := kadm.NewClient(source.client(kgo.SASL(login.AsMechanism()))).CreateACLs(t.Context(),
			kadm.NewACLs().Allow("User:reader").Topics(names...).Operations(kadm.OpRead).
				ResourcePatternType(kadm.ACLPatternLiteral))
		must(t, err)
		must(t, created[0].Err)
		limit(t, source.Bootstrap())
		// The list has about 1 MB, which takes more than the timeout.
		for _, list := range []string{
			source.felixctl("", "acl", "ls", "--timeout", "3s"),
			target.felixctl("", "acl", "copy", "--from", source.Bootstrap(), "--source-mechanism", "PLAIN", "--source-user",
				login.User, "--source-secret-file", source.DevFile("token"), "--allow-plaintext-password", "--dry-run",
				"--timeout", "3s"),
		} {
			if !strings.Contains(list, names[len(names)-1]) {
				t.Errorf("the last ACL is not among the %d bytes listed", len(list))
			}
		}
	})
}

func TestSchemaImportMovesLargeSchema(t *testing.T) {
	isolate(t, func() {
		source, target := startKafkaCluster(t, 1), startKafkaCluster(t, 1)
		url := "http://" + source.Addrs("schema-registry")[0]
		registry, err := sr.NewClient(sr.URLs(url), sr.HTTPClient(http.DefaultClient))
		must(t, err)
		schema := `{"type": "record", "name": "r", "fields": [], "doc": "` + randomText(1_000_000) + `"}`
		_, err = registry.CreateSchema(t.Context(), "s", sr.Schema{Schema: schema})
		must(t, err)
		limit(t, source.Addrs("schema-registry")...)
		// The schema takes more than the timeout.
		if got := target.felixctl("", "schema", "import", url, "--timeout", "3s"); !strings.Contains(got, "1 version") {
			t.Errorf("got %q", got)
		}
	})
}

func TestConsoleShowsLargeBatchOfAnotherNode(t *testing.T) {
	isolate(t, func() {
		c := startKafkaCluster(t, 2)
		c.fill("t", 2, 2, 3_000_000) // one on each node; a page has ten seconds
		link, err := os.ReadFile(filepath.Join(c.DataDir(), c.Nodes[0].ID, "dev", "console-link"))
		must(t, err)
		jar, err := cookiejar.New(nil)
		must(t, err)
		get := func(url string) {
			t.Helper()
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
			must(t, err)
			resp, err := (&http.Client{Jar: jar}).Do(req)
			must(t, err)
			defer resp.Body.Close()
			if page, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
				_, main, _ := strings.Cut(string(page), "<main")
				t.Fatalf("%s: %s, %v: %.1000s", url, resp.Status, err, main)
			}
		}
		get(strings.TrimSpace(string(link)))
		config, err := os.ReadFile(c.Nodes[1].Config)
		must(t, err)
		limit(t, regexp.MustCompile(`peer_bind: (\S+)`).FindStringSubmatch(string(config))[1])
		for partition := range 2 {
			get(fmt.Sprintf("http://%s/console/streams/default/t/records/%d/0", c.Addrs("api")[0], partition))
		}
	})
}
