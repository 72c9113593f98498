package ctl

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

// TestEveryReaderReturnsTheWholeTopic runs every reader against every state of a topic. It includes the HTTP API and
// the console, because only this package can run felixctl beside them.
func TestEveryReaderReturnsTheWholeTopic(t *testing.T) {
	readers := map[string]func(*readerFixture) ([]string, error){
		"consume":         func(f *readerFixture) ([]string, error) { return f.consume("--exit --protocol kafka") },
		"consume --group": func(f *readerFixture) ([]string, error) { return f.consume("--exit --group g") },
		"sub":             func(f *readerFixture) ([]string, error) { return f.consume("--exit --protocol native") },
		"HTTP API":        (*readerFixture).readOverHTTP,
		"record page":     (*readerFixture).openRecordPages,
		"browser":         func(f *readerFixture) ([]string, error) { return f.browse("oldest") },
		"browser, newest": func(f *readerFixture) ([]string, error) { return f.browse("newest") },
		"search":          (*readerFixture).search,
	}
	for _, state := range []struct {
		name    string
		nodes   int
		prepare func(*readerFixture)
		quick   bool
		failure string // if set, a reader may instead report an error that matches this
	}{
		{"tiered with a slow store", 1, (*readerFixture).tier, true, ""},
		{"throttled", 1, (*readerFixture).throttle, false, ""},
		{"compacted", 1, (*readerFixture).compact, false, ""},
		{"ending in an aborted transaction", 1, (*readerFixture).endWithAbort, false, ""},
		{"ending in an open transaction", 1, (*readerFixture).endWithOpenTransaction, true, ""},
		{"mirrored with gaps", 1, (*readerFixture).mirrorWithGaps, false, ""},
		{"trimmed during the read", 1, (*readerFixture).trimDuringRead, false, "out.of.range|deleted|removed"},
		{"one leader unreachable", 3, (*readerFixture).killLeader, false, "unavailable|unreachable|partition [0-2]"},
	} {
		for name, read := range readers {
			t.Run(state.name+"/"+name, func(t *testing.T) {
				if testutil.SlowWithRace(t); !state.quick {
					testutil.Slow(t)
				}
				memnet.Test(t, func(t *testing.T) {
					f := newReaderFixture(t, state.nodes)
					state.prepare(f)
					got, err := read(f)
					if err != nil && state.failure != "" && regexp.MustCompile(state.failure).MatchString(err.Error()) {
						return
					}
					f.expectAll(got, err)
				})
			})
		}
	}
}

// readerFixture is a cluster with the topic "t". Records are identified as PARTITION:OFFSET.
type readerFixture struct {
	*testcluster.Tiered
	node       *servertest.Server
	run        func(status int, line string, parts ...string) runResult
	browser    *http.Client
	partitions int32
	want       []string
	onOutput   func() // a reader calls it whenever it has received records
}

func newReaderFixture(t *testing.T, nodes int) *readerFixture {
	c := testcluster.StartTiered(t, nodes, servertest.WithSetting("FELIX_HTTP_LISTEN", "127.0.0.1:0"),
		servertest.WithSetting("FELIX_DURABLE_RETENTION_INTERVAL_SECONDS", "1"))
	jar, err := cookiejar.New(nil)
	testutil.Must(t, err)
	node := c.Cluster.Nodes[0]
	return &readerFixture{
		Tiered: c, node: node, run: runner(t, "--config="+node.FelixctlConfig()), partitions: 1, onOutput: func() {},
		browser: &http.Client{
			Jar: jar, Transport: &http.Transport{DialContext: memnet.Of(t).DialContext, DisableKeepAlives: true},
		},
	}
}

func (f *readerFixture) expectAll(got []string, err error) {
	f.T.Helper()
	if err != nil || !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(f.want))) {
		f.T.Errorf("got the error %v and the records %v, want %v", err, got, f.want)
	}
}

// write writes count records to each partition, one per batch. Their keys are their numbers, from 0.
func (f *readerFixture) write(producer *kgo.Client, count, sizeBytes int) (written []string) {
	for p := range f.partitions {
		for i := range count {
			value := "record" + strings.Repeat("x", sizeBytes)
			r := &kgo.Record{Topic: "t", Partition: p, Key: fmt.Append(nil, i), Value: []byte(value)}
			testutil.Must(f.T, producer.ProduceSync(f.T.Context(), r).FirstErr())
			written = append(written, fmt.Sprint(p, ":", r.Offset))
		}
	}
	return written
}

// begin writes count records in a new transaction, and returns them with a function that ends it.
func (f *readerFixture) begin(id string, count int) (written []string, end func(kgo.TransactionEndTry)) {
	producer := f.Dial(kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute))
	testutil.Must(f.T, producer.BeginTransaction())
	return f.write(producer, count, 0), func(how kgo.TransactionEndTry) {
		testutil.Must(f.T, producer.EndTransaction(f.T.Context(), how))
		time.Sleep(time.Second) // on fake time, the markers are written first
	}
}

func (f *readerFixture) fill(count, sizeBytes int) {
	f.run(cli.ExitOK, fmt.Sprint("topic create t --replicas 1 --partitions ", f.partitions))
	f.want = f.write(f.Kafka, count, sizeBytes)
}

func (f *readerFixture) tier() {
	f.Create("t", 1)
	f.want = f.write(f.Kafka, 12, testcluster.RecordBytes)
	f.AwaitOffset("t", testcluster.AtLocalStart, testcluster.RecordsPerSegment)
	f.node.Restart() // empties the caches
	f.DelayStore(2 * time.Second)
}

func (f *readerFixture) throttle() {
	f.fill(60, 20_000)
	f.run(cli.ExitOK, "quota client set --default client-id --consumer-byte-rate 40KiB")
}

// compact leaves offsets without records at the start of the log, in the middle and before the last stable offset.
func (f *readerFixture) compact() {
	f.run(cli.ExitOK, "topic create t -c cleanup.policy=compact -c max.compaction.lag.ms=1000 -c segment.ms=1000")
	first, second, third := f.write(f.Kafka, 5, 0), f.write(f.Kafka, 2, 0), f.write(f.Kafka, 1, 0)
	f.want = slices.Concat(first[2:], second[1:], third)
	_, end := f.begin("aborted", 2)
	time.Sleep(10 * time.Second) // the segment rolls
	f.begin("open", 1)
	end(kgo.TryAbort)
	time.Sleep(time.Minute)
	if got, err := f.consume("--exit --isolation read_uncommitted --from 8"); !slices.Equal(got, []string{"0:10"}) {
		f.T.Fatalf("the aborted records were not compacted: got %v, %v", got, err)
	}
}

func (f *readerFixture) endWithAbort() {
	f.fill(3, 0)
	_, end := f.begin("aborted", 3)
	end(kgo.TryAbort)
}

// endWithOpenTransaction makes the last stable records aborted ones, whose marker follows the open transaction.
func (f *readerFixture) endWithOpenTransaction() {
	f.fill(3, 0)
	_, end := f.begin("aborted", 3)
	f.begin("open", 1)
	end(kgo.TryAbort)
}

func (f *readerFixture) mirrorWithGaps() {
	source := newReaderFixture(f.T, 1)
	source.compact()
	f.want = source.want
	f.run(cli.ExitOK, "mirror create m --from "+source.node.Addrs().Kafka)
	testutil.Within(f.T, time.Minute, func() error {
		if end, err := f.ListOffset("t", testcluster.AtEnd); err != nil || end.Offset < 10 {
			return errors.Join(err, errors.New("the copy has not passed the last gap"))
		}
		return nil
	})
}

func (f *readerFixture) trimDuringRead() {
	f.fill(90, testcluster.RecordBytes)
	f.run(cli.ExitOK, "quota client set --default client-id --consumer-byte-rate 1MiB") // a search does not wait for us
	f.onOutput = sync.OnceFunc(func() { f.trim(80) })
}

func (f *readerFixture) trim(before int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, before, -1)
	results, err := f.Admin.DeleteRecords(f.T.Context(), offsets)
	testutil.Must(f.T, errors.Join(err, results.Error()))
}

func (f *readerFixture) killLeader() {
	f.partitions = 3
	f.fill(3, 0)
	f.Cluster.Nodes[2].Kill()
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(p []byte) (int, error) { return w(p) }

// consume runs felixctl. A group's warning about deleted records counts as an error.
func (f *readerFixture) consume(flags string) ([]string, error) {
	ctx, cancel := context.WithTimeout(memnet.Context(f.T), 10*time.Minute)
	defer cancel()
	var out bytes.Buffer
	errs := newSyncBuffer()
	// The values fill the output buffer, so that onOutput runs early.
	args := append(strings.Fields("consume t "+flags), `--format=%p:%o %s\n`, "--config="+f.node.FelixctlConfig())
	status := Main(ctx, cli.Process{Args: args, Err: errs, Out: writerFunc(func(p []byte) (int, error) {
		f.onOutput()
		return out.Write(p)
	})})
	var got []string
	for line := range strings.Lines(out.String()) {
		id, _, _ := strings.Cut(line, " ")
		got = append(got, id)
	}
	if status != cli.ExitOK || strings.Contains(errs.String(), "were deleted") {
		return got, fmt.Errorf("status %d: %s", status, errs)
	}
	return got, nil
}

func (f *readerFixture) send(url string, header http.Header) *http.Response {
	req, err := http.NewRequestWithContext(f.T.Context(), http.MethodGet, url, http.NoBody)
	testutil.Must(f.T, err)
	req.Header = header
	resp, err := f.browser.Do(req)
	testutil.Must(f.T, err)
	return resp
}

// get returns the body of a response. It retries a few times if the server asks for that.
func (f *readerFixture) get(url string, header http.Header) (string, error) {
	for attempt := 0; ; attempt++ {
		resp := f.send(url, header)
		body, err := io.ReadAll(resp.Body)
		testutil.Must(f.T, errors.Join(err, resp.Body.Close()))
		if resp.StatusCode == http.StatusOK {
			return string(body), nil
		}
		wait, err := time.ParseDuration(resp.Header.Get("Retry-After") + "s")
		if err != nil || attempt == 10 {
			return "", fmt.Errorf("%s: %s", resp.Status, body[max(0, bytes.Index(body, []byte("<main"))):])
		}
		time.Sleep(wait)
	}
}

func (f *readerFixture) readOverHTTP() (got []string, _ error) {
	for p := range f.partitions {
		for from := "earliest"; from != ""; {
			url := fmt.Sprintf("http://%s/topics/t/partitions/%d/records?from=%s", f.node.Addrs().HTTP, p, from)
			body, err := f.get(url, http.Header{"Authorization": {"Bearer " + f.node.Token()}})
			if err != nil {
				return got, err
			}
			var page struct {
				Records []struct{ Offset int64 }
				Next    int64 `json:"next_offset"`
				End     int64 `json:"end_offset"`
			}
			testutil.Must(f.T, json.Unmarshal([]byte(body), &page))
			for _, r := range page.Records {
				got = append(got, fmt.Sprint(p, ":", r.Offset))
			}
			f.onOutput()
			from = ""
			if page.Next < page.End {
				from = fmt.Sprint(page.Next)
			}
		}
	}
	return got, nil
}

// signIn signs in to the console, and returns the URL of the topic's page.
func (f *readerFixture) signIn() string {
	link, err := os.ReadFile(filepath.Join(f.node.DataDir(), "dev", "console-link"))
	testutil.Must(f.T, err)
	_, err = f.get(strings.TrimSpace(string(link)), http.Header{})
	testutil.Must(f.T, err)
	return "http://" + f.node.Addrs().API + "/console/streams/default/t"
}

func (f *readerFixture) openRecordPages() (got []string, _ error) {
	topic := f.signIn()
	for _, id := range f.want {
		page, err := f.get(topic+"/records/"+strings.Replace(id, ":", "/", 1), http.Header{})
		if err != nil {
			return got, err
		}
		if strings.Contains(page, "Partition "+strings.Replace(id, ":", ", offset ", 1)+"<") {
			got = append(got, id)
		}
		f.onOutput()
	}
	return got, nil
}

// findAll returns the first group of each match in a page of the console.
func findAll(page, pattern string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1) {
		found = append(found, html.UnescapeString(match[1]))
	}
	return found
}

const (
	listedRecord   = `data-record="(.*?)"`
	missingRecords = `(?s)role="alert">(Records .*?)</div>`
)

// followLinks lists the records of each page, and continues with the query that the pattern link finds in it.
func (f *readerFixture) followLinks(query, link string, load func(query string) (string, error)) (got []string, _ error) {
	for range 100 {
		page, err := load(query)
		if err != nil {
			return got, err
		}
		got = append(got, findAll(page, listedRecord)...)
		f.onOutput()
		next, failures := findAll(page, link), findAll(page, missingRecords)
		if len(failures) > 0 && (len(next) == 0 || !strings.Contains(failures[0], "Try again")) {
			return got, errors.New(failures[0])
		}
		if len(next) == 0 || strings.Contains(page, "The search is complete") {
			return got, nil
		}
		query = next[len(next)-1]
	}
	return got, errors.New("too many pages")
}

func (f *readerFixture) browse(start string) ([]string, error) {
	topic := f.signIn()
	return f.followLinks("?start="+start, `rel="next" href="[^?]*(.*?)"`, func(query string) (string, error) {
		return f.get(topic+query, http.Header{})
	})
}

func (f *readerFixture) search() ([]string, error) {
	topic := f.signIn()
	return f.followLinks("?start=oldest&q=record", `href="[^?"]*([^"]*)">Continue`, func(query string) (string, error) {
		resp := f.send(topic+"/search"+query, http.Header{"Accept": {"text/event-stream"}})
		defer resp.Body.Close()
		var page strings.Builder
		lines := bufio.NewScanner(resp.Body)
		for lines.Buffer(nil, 16<<20); lines.Scan(); {
			var event struct{ HTML, Error string }
			if json.Unmarshal(bytes.TrimPrefix(lines.Bytes(), []byte("data: ")), &event) != nil {
				continue
			}
			if event.Error != "" {
				return "", errors.New(event.Error)
			}
			page.WriteString(event.HTML)
			f.onOutput()
		}
		return page.String(), lines.Err()
	})
}

func TestReadersReportAStoreThatIsTooSlow(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 1)
		f.tier()
		f.DelayStore(20 * time.Second)
		if _, err := f.openRecordPages(); err == nil || !strings.Contains(err.Error(), "the object store is slow") {
			t.Errorf("the console returned %v", err)
		}
		f.run(cli.ExitUnreachable, "consume t --exit --timeout 3s", "partition 0 at offset 0 of 12")
	})
}

func TestThrottlingDoesNotCountTowardTheTimeoutOfConsume(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 1)
		f.fill(4, 200_000)
		f.run(cli.ExitOK, "quota client set --default client-id --consumer-byte-rate 10KiB")
		f.expectAll(f.consume("--exit --timeout 2s"))
	})
}

func TestConsumeAndSubSelectTheSameRecords(t *testing.T) {
	for _, protocol := range []string{" --protocol kafka", " --protocol native"} {
		memnet.Run(t, protocol, func(t *testing.T) {
			f := newReaderFixture(t, 1)
			f.fill(3, 0)
			for _, how := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryCommit, kgo.TryAbort} {
				_, end := f.begin("ended", 1)
				end(how)
			}
			f.begin("open", 1)
			f.want = []string{"0:2", "0:3", "0:5"}
			f.expectAll(f.consume("--exit --from -3" + protocol))
			if got := f.run(cli.ExitOK, "consume t --exit -o json"+protocol); !strings.Contains(got.err, "transaction at offset 9") {
				t.Errorf("no notice of the open transaction in %q", got.err)
			}
			f.trim(2)
			f.run(cli.ExitRejected, "consume t --exit --from 1"+protocol, "the nearest offset, 2")
			f.run(cli.ExitRejected, "consume t --exit --from 11"+protocol, "offset, 10")

			f.onOutput = sync.OnceFunc(func() {
				f.run(cli.ExitOK, "topic add-partitions t --count 2")
				f.run(cli.ExitOK, "produce t new --partition 1")
			})
			f.want = append(f.want, "1:0")
			f.expectAll(f.consume("--count 4" + protocol))
		})
	}
}

func TestGroupWarnsOnceOfDeletedRecordsAndCommitsTheEnd(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 1)
		f.endWithOpenTransaction()
		f.run(cli.ExitOK, "consume t --group g --count 1")
		f.trim(2)
		if got := f.run(cli.ExitOK, "consume t --group g --exit", "offsets 1 to 1 were"); strings.Count(got.err, "deleted") != 1 {
			t.Errorf("got %q, want one warning", got.err)
		}
		if offsets, err := f.Admin.FetchOffsets(t.Context(), "g"); err != nil || offsets["t"][0].At != 6 {
			t.Errorf("got %v, %v, want the last stable offset, 6", offsets, err)
		}
	})
}

func TestSubDoesNotTakeItsStartForThatOfAnOpenTransaction(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 1)
		f.fill(3, 0)
		f.begin("open", 3)
		f.run(cli.ExitOK, "sub t --exit --from 1", "transaction at offset 3:")
		f.run(cli.ExitOK, "sub t --exit --from 4", "transaction at offset 4 or earlier:")
	})
}

func TestPubNamesAnUnavailablePartition(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 3)
		f.run(cli.ExitOK, "topic create t --partitions 6 --replicas 1")
		f.Cluster.Nodes[2].Kill()
		// Until the cluster has noticed the failure, pub reports the leader's address as unreachable instead.
		testutil.Eventually(t, "an offline partition", func() bool {
			return strings.Contains(f.run(cli.ExitOK, "topology t").out, "unavailable")
		})
		var failures int
		for p := range 6 {
			got := runCtl(t, "", nil, "pub", "t", "x", "-p", fmt.Sprint(p), "--config="+f.node.FelixctlConfig())
			if got.status == cli.ExitOK {
				continue
			}
			failures++
			want := fmt.Sprintf("partition %d: the partition is unavailable", p)
			if got.status != cli.ExitUnreachable || !strings.Contains(got.err, want) || strings.Contains(got.err, "context") {
				t.Errorf("got %+v, want %q and no hint about the context", got, want)
			}
		}
		if failures != 2 {
			t.Errorf("%d partitions failed, want 2", failures)
		}
	})
}

func TestUntilEndsAtATransactionMarker(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 1)
		f.endWithAbort()
		f.expectAll(f.consume("--until 7"))
	})
}

func TestUntilPrintsTheBacklogAfterItsTime(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 1)
		f.fill(30, testcluster.RecordBytes)
		f.onOutput = sync.OnceFunc(func() {
			time.Sleep(6 * time.Second)
			f.write(f.Kafka, 1, 0) // too late
		})
		f.expectAll(f.consume(fmt.Sprint("--until @", time.Now().Add(5*time.Second).UnixMilli())))
	})
}

func TestReadFailsIfItsTopicIsRecreated(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, flags := range []string{"--protocol kafka", "--group g", "--protocol native"} {
		for _, records := range []int{1, 50} {
			memnet.Run(t, fmt.Sprint(flags, " with ", records), func(t *testing.T) {
				f := newReaderFixture(t, 1)
				f.fill(50, testcluster.RecordBytes)
				f.onOutput = sync.OnceFunc(func() {
					f.run(cli.ExitOK, "topic delete t --yes")
					f.Kafka = f.Dial()
					f.fill(records, 0)
				})
				_, err := f.consume("--exit " + flags)
				if text := fmt.Sprint(err); !strings.Contains(text, "status 5") || !strings.Contains(text, "t was deleted or recreated") {
					t.Errorf("got %v, want status 5", err)
				}
			})
		}
	}
}

func TestConsumeNamesThePartitionOfAnOffsetThatIsOutOfRange(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newReaderFixture(t, 1)
		f.partitions = 2
		f.fill(3, 0)
		f.trim(2)
		f.run(cli.ExitRejected, "consume t --exit --from 0", "the nearest offset, 2, with --partition 0")
		var offsets kadm.Offsets
		offsets.AddOffset("t", 1, 50, -1)
		testutil.Must(t, f.Admin.CommitAllOffsets(t.Context(), "g", offsets))
		f.run(cli.ExitOK, "consume t --exit --group g", "partition 1 ends at offset 3, but group g has committed offset 50")
	})
}
