package raw_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "sasl.kcat",
		What: "kcat -L with the right credentials (old and new librdkafka: compat/clients)",
		Want: "brokers listed at the dialed address, no error",
	},
	Case{
		ID:   "sasl-failure.kcat",
		What: "kcat -L with a wrong password",
		Want: "reports an authentication failure; no topic information",
	},
	Case{ID: "kcat.round-trip", What: "kcat -P a, b, c with acks=all; kcat -C from the beginning", Want: "0 a,1 b,2 c"},
	Case{ID: "kcat.gzip", What: "kcat -P -z gzip: read back, stored codec", Want: "same records, stored as gzip"},
	Case{ID: "kcat.snappy", What: "kcat -P -z snappy", Want: "same records, stored as snappy"},
	Case{ID: "kcat.lz4", What: "kcat -P -z lz4", Want: "same records, stored as lz4"},
	Case{ID: "kcat.zstd", What: "kcat -P -z zstd", Want: "same records, stored as zstd"},
	Case{
		ID:   "kcat.keys-and-headers",
		What: "kcat -P -K: -H h1=v1 -H h2= -H h1=v3, keys and values null and empty (-Z)",
		Want: "unchanged",
	},
	Case{ID: "produce.kcat", What: "kcat -P with acks=0, 1000 records", Want: "all stored in order"},
	Case{ID: "fetch.kcat", What: "kcat -C -o end, then one record is produced", Want: "delivered immediately"},
	Case{
		ID:   "list-offsets.kcat",
		What: "kcat -Q for -2, -1, a time in the middle, a time in the future",
		Want: "0 6 2 -1",
	},
	Case{
		ID:   "group-kcat.split",
		What: "two kcat -G consumers read 30 records from 3 partitions",
		Want: "both have partitions; each record consumed once",
	},
	Case{
		ID:   "group-kcat.leave",
		What: "one of two kcat consumers exits cleanly, then 30 more records are produced",
		Want: "the other takes over immediately; each record once",
	},
	Case{
		ID:   "group-kcat.killed",
		What: "one of two kcat consumers is killed (session timeout 6 s), then 30 more records are produced",
		Want: "the other takes over within the session timeout; nothing lost",
	},
)

// kcatTimeout limits one run of kcat.
const kcatTimeout = 30 * time.Second

// kcat runs kcat against addr with input on stdin.
func kcat(t *testing.T, addr, input string, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), kcatTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "kcat", append([]string{"-b", addr}, args...)...)
	var out, errs bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &errs
	err = cmd.Run()
	return out.String(), errs.String(), err
}

// mustKcat runs kcat against the shared server and returns its stdout. It fails the test on error.
func mustKcat(t *testing.T, input string, args ...string) string {
	t.Helper()
	out, errs, err := kcat(t, server.Addr(), input, args...)
	if err != nil {
		t.Fatalf("kcat %v: %v\n%s", args, err, errs)
	}
	return out
}

// plainFlags returns the kcat flags for SASL/PLAIN authentication.
func plainFlags(user, password string) []string {
	return []string{
		"-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=PLAIN",
		"-X", "sasl.username=" + user, "-X", "sasl.password=" + password,
	}
}

func TestKcatSASLPlain(t *testing.T) {
	addr := secureAddr(t, harness.SASL)
	out, errs, err := kcat(t, addr, "", append(plainFlags("acme", "acme-secret"), "-L")...)
	got := fmt.Sprintf("%v: %s %s", err, out, errs)
	if err == nil && strings.Contains(out, " at "+addr) && !strings.Contains(strings.ToLower(errs), "error") {
		got = "brokers listed at the dialed address, no error"
	}
	expect(t, "sasl.kcat", got)
}

func TestKcatWrongPassword(t *testing.T) {
	out, errs, err := kcat(t, secureAddr(t, harness.SASL), "",
		append(plainFlags("acme", "wrong-secret"), "-L", "-m", "3")...)
	got := fmt.Sprintf("%v: %s %s", err, out, errs)
	if err != nil && strings.Contains(errs, "uthentication") && !strings.Contains(out, "topic \"") &&
		!strings.Contains(errs, "wrong-secret") {
		got = "reports an authentication failure; no topic information"
	}
	expect(t, "sasl-failure.kcat", got)
}

func TestKcatRoundTrip(t *testing.T) {
	topic := dial(t).newTopic(3)
	mustKcat(t, "a\nb\nc\n", "-P", "-t", topic, "-p", "0", "-X", "acks=all")
	out := mustKcat(t, "", "-C", "-t", topic, "-p", "0", "-o", "beginning", "-e", "-q", "-f", `%o %s\n`)
	expect(t, "kcat.round-trip", strings.ReplaceAll(strings.TrimSpace(out), "\n", ","))
}

func TestKcatCodecs(t *testing.T) {
	c := dial(t)
	for _, codec := range []raw.Codec{raw.Gzip, raw.Snappy, raw.Lz4, raw.Zstd} {
		topic := c.newTopic(1)
		var lines []string
		for i := range 50 {
			lines = append(lines, fmt.Sprintf("%d %s", i, strings.Repeat("compressible ", 20)))
		}
		input := strings.Join(lines, "\n") + "\n"
		mustKcat(t, input, "-P", "-t", topic, "-p", "0", "-z", codec.String(), "-X", "linger.ms=100")
		got := "other records"
		if mustKcat(t, "", "-C", "-t", topic, "-p", "0", "-o", "beginning", "-e", "-q") == input {
			got = "same records"
		}
		codecs := map[raw.Codec]bool{}
		for _, s := range c.fetchBatches(topic, 0, 0) {
			codecs[s.Codec()] = true
		}
		for stored := range codecs {
			got += ", stored as " + stored.String()
		}
		expect(t, "kcat."+codec.String(), got)
	}
}

func TestKcatKeysAndHeaders(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	before := now()
	mustKcat(t, "k:v\n:w\nk2:\n", "-P", "-t", topic, "-p", "0", "-K:", "-Z", "-H", "h1=v1", "-H", "h2=", "-H", "h1=v3")
	mustKcat(t, "no key\n", "-P", "-t", topic, "-p", "0")
	records := c.fetchRecords(topic, 0, 0)
	got := "unchanged"
	wantKey, wantValue := []string{"k", "null", "k2", "null"}, []string{"v", "w", "null", "no key"}
	text := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return string(b)
	}
	if len(records) != 4 {
		t.Fatalf("%d records", len(records))
	}
	for i, r := range records {
		if text(r.Key) != wantKey[i] || text(r.Value) != wantValue[i] {
			got = fmt.Sprintf("record %d: %s %s", i, text(r.Key), text(r.Value))
		}
		if h := fmt.Sprintf("%q", r.Headers); i < 3 && h != `[{"h1" "v1"} {"h2" ""} {"h1" "v3"}]` {
			got = h
		}
		if r.Timestamp < before || r.Timestamp > now() {
			got = fmt.Sprintf("timestamp %d", r.Timestamp)
		}
	}
	// kcat cannot produce an empty non-null key and value with a null header value, so produce that record directly
	// and read it with kcat.
	ours := raw.Record{Key: []byte{}, Value: []byte{}, Headers: []raw.Header{{Key: "n"}, {Key: "e", Value: []byte{}}}}
	c.mustProduce(topic, 0, raw.NewBatch(1234567, ours).Encode())
	if r := c.fetchRecords(topic, 0, 4)[0]; r.Key == nil || r.Value == nil || r.Headers[0].Value != nil ||
		r.Headers[1].Value == nil || r.Timestamp != 1234567 {
		got = fmt.Sprintf("%+v", r)
	}
	out := mustKcat(t, "", "-C", "-t", topic, "-p", "0", "-o", "0", "-e", "-q", "-Z", "-f", `%k|%K|%s|%S|%T|%h;`)
	for _, want := range []string{
		"k|1|v|1|", "NULL|-1|w|1|", "k2|2|NULL|-1|", "NULL|-1|no key|6|", "NULL|0|NULL|0|1234567|n=NULL,e=;",
		"h1=v1,h2=,h1=v3",
	} {
		if !strings.Contains(out, want) {
			got = fmt.Sprintf("kcat shows %s, not %s", out, want)
		}
	}
	expect(t, "kcat.keys-and-headers", got)
}

func TestKcatAcks0(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	var lines []string
	for i := range 1000 {
		lines = append(lines, fmt.Sprint(i))
	}
	mustKcat(t, strings.Join(lines, "\n")+"\n", "-P", "-t", topic, "-p", "0", "-X", "acks=0")
	await(t, "1000 records", func() bool { return c.mustListOffset(topic, 0, -1) >= 1000 })
	got := "other records"
	if c.storedValues(topic, 0) == strings.Join(lines, ",") {
		got = "all stored in order"
	}
	expect(t, "produce.kcat", got)
}

func TestKcatTailsTopic(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	ctx, cancel := context.WithTimeout(context.Background(), kcatTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "kcat", "-b", server.Addr(), "-C", "-t", topic, "-p", "0", "-o", "end", "-u", "-c",
		"1", "-q", "-X", "fetch.wait.max.ms=5000")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	read := make(chan time.Time, 1)
	go func() {
		b := make([]byte, 1)
		if _, err := out.Read(b); err == nil {
			read <- time.Now()
		}
		close(read)
	}()
	// There is no signal that kcat has started fetching, so keep producing until it receives a record.
	got := "never delivered"
	tick := time.NewTicker(700 * time.Millisecond)
	defer tick.Stop()
	var produced time.Time
	for range 20 {
		select {
		case at, ok := <-read:
			if ok {
				got = fmt.Sprintf("after %v", at.Sub(produced))
				if at.Sub(produced) < 500*time.Millisecond {
					got = "delivered immediately"
				}
			}
		case <-tick.C:
			produced = time.Now()
			c.mustProduce(topic, 0, valueBatch("x"))
			continue
		}
		break
	}
	if err := cmd.Wait(); err != nil {
		t.Logf("kcat: %v", err)
	}
	expect(t, "fetch.kcat", got)
}

func TestKcatQueryOffsets(t *testing.T) {
	topic, base := newTimestampedTopic(dial(t))
	var got []string
	for _, ts := range []int64{-2, -1, base + 15, base + 100_000} {
		out := mustKcat(t, "", "-Q", "-t", fmt.Sprintf("%s:0:%d", topic, ts))
		_, offset, _ := strings.Cut(strings.TrimSpace(out), "offset ")
		got = append(got, offset)
	}
	expect(t, "list-offsets.kcat", strings.Join(got, " "))
}

// kcatConsumer is a `kcat -G` process and the values it has consumed.
type kcatConsumer struct {
	cmd  *exec.Cmd
	mu   sync.Mutex
	read []string // values, in the order of arrival
	done sync.WaitGroup
}

// startKcatConsumer starts kcat as a member of group. The process is killed when the test ends.
func startKcatConsumer(t *testing.T, group, topic string) *kcatConsumer {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	cmd := exec.CommandContext(ctx, "kcat", "-b", server.Addr(), "-G", group, "-u", "-q", "-f", `%s\n`,
		"-X", "session.timeout.ms=6000", "-X", "heartbeat.interval.ms=500", "-X", "auto.offset.reset=earliest",
		"-X", "auto.commit.interval.ms=100", "-X", "fetch.wait.max.ms=100", topic)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = io.Discard
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	r := &kcatConsumer{cmd: cmd}
	r.done.Go(func() { // returns when kcat exits
		for lines := bufio.NewScanner(out); lines.Scan(); {
			r.mu.Lock()
			r.read = append(r.read, lines.Text())
			r.mu.Unlock()
		}
	})
	t.Cleanup(func() {
		cancel()
		r.done.Wait()
		_ = cmd.Wait() // an error is expected after the kill
	})
	return r
}

// values returns the record values consumed so far.
func (r *kcatConsumer) values() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.read)
}

func TestKcatConsumerGroup(t *testing.T) {
	t.Parallel()
	c := dial(t)
	topic, group := c.newTopic(3), newGroup(t)
	produced := 0
	produce := func() {
		for range 10 {
			for partition := range int32(3) {
				c.mustProduce(topic, partition, valueBatch(fmt.Sprint(produced)))
				produced++
			}
		}
	}
	var readers []*kcatConsumer
	times := func() map[string]int {
		out := map[string]int{}
		for _, r := range readers {
			for _, v := range r.values() {
				out[v]++
			}
		}
		return out
	}
	all := func() bool { return len(times()) == produced }
	repeated := func() int {
		n := 0
		for _, times := range times() {
			n += times - 1
		}
		return n
	}
	readers = append(readers, startKcatConsumer(t, group, topic), startKcatConsumer(t, group, topic))
	c.awaitState(group, "Stable", 2)
	owners := 0
	for _, m := range c.describeGroup(group).Members {
		var a kmsg.ConsumerMemberAssignment
		if err := a.ReadFrom(m.MemberAssignment); err != nil {
			t.Fatal(err)
		}
		if len(a.Topics) == 1 && len(a.Topics[0].Partitions) > 0 {
			owners++
		}
	}
	produce()
	await(t, "30 records", all)
	got := fmt.Sprintf("%d have partitions, %d and %d records", owners, len(readers[0].values()),
		len(readers[1].values()))
	if owners == 2 && len(readers[0].values()) > 0 && len(readers[1].values()) > 0 {
		got = "both have partitions"
	}
	if repeated() == 0 {
		got += "; each record consumed once"
	}
	expect(t, "group-kcat.split", got)

	begin := time.Now()
	if err := readers[0].cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.awaitState(group, "Stable", 1)
	got = fmt.Sprintf("the other takes over after %v", time.Since(begin))
	if time.Since(begin) < 5*time.Second {
		got = "the other takes over immediately"
	}
	produce()
	await(t, "30 more records", all)
	if repeated() == 0 {
		got += "; each record once"
	}
	expect(t, "group-kcat.leave", got)

	readers = append(readers, startKcatConsumer(t, group, topic))
	c.awaitState(group, "Stable", 2)
	produce()
	await(t, "30 more records", all)
	begin = time.Now()
	if err := readers[1].cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	produce()
	await(t, "records from the killed consumer's partitions", all)
	got = fmt.Sprintf("the other takes over after %v", time.Since(begin))
	if time.Since(begin) < 11*time.Second {
		got = "the other takes over within the session timeout"
	}
	expect(t, "group-kcat.killed", got+"; nothing lost")
}
