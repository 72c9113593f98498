package ctl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/testutil"
)

func TestProtocolsWriteTheSameRecords(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	for _, name := range []string{"murmur2", "modulo", "jump_hash"} {
		run(cli.ExitOK, "topic create -p 7 --routing "+name+" "+name)
		s.Stop()
		s.Restart()
		run(cli.ExitOK, "topic describe -o json "+name, `"routing": "`+name)
		for i, protocol := range []string{"kafka", "native"} {
			run(cli.ExitOK, "produce --null -k anna -H h=x --protocol "+protocol+" "+name, fmt.Sprint("offset ", i))
		}
		for _, protocol := range []string{"kafka", "native"} {
			run(cli.ExitOK, "consume -e --format %k,%S,%h; --protocol "+protocol+" "+name, "anna,-1,h=x;anna,-1,h=x;")
		}
		run(cli.ExitOK, "produce -k anna -b "+s.Addrs().Kafka+" "+name+" v", "offset 2") // without the control API
	}
	run(cli.ExitNotFound, "pub typo v")
	run(cli.ExitOK, "queue poll modulo workers", "anna", "h=x")
	run(cli.ExitOK, "consume modulo -e -b "+s.Addrs().Native)
	run(cli.ExitUsage, "consume modulo -g g --until latest", "requires Kafka")
	run(cli.ExitNotFound, "consume modulo -n 5", "--count")
}

func TestRecordWithAnIDIsWrittenOnce(t *testing.T) {
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "topic create -p 1 charges")
	run(cli.ExitOK, "pub charges 4200 --key c1 --id invoice-17", "offset 0")
	run(cli.ExitOK, "produce charges 4200 --key c1 --id invoice-17", "offset 0", "wrote nothing")
	run(cli.ExitOK, "pub charges 4200 --key c1 --id invoice-17 -o json", `"duplicate": true`, `"published": 0`)
	run(cli.ExitRejected, "pub charges 4201 --key c1 --id invoice-17", "another value")
	for flags, want := range map[string]string{
		"v --id=": "1 to 255 bytes", "v --id " + strings.Repeat("x", 256): "1 to 255 bytes",
		"--id a": "one record", "v --id a --count 2": "one record", "v --id a --acks 0": "--acks all",
		"v --id a --protocol kafka": "requires the native protocol",
	} {
		run(cli.ExitUsage, "pub charges "+flags, want)
	}
	run(cli.ExitOK, "consume charges -e --format %s,%h;END", "4200,felix-id=invoice-17;END")
	run(cli.ExitOK, "pub charges 4200 --key c1 --id invoice-18", "offset 1")
}

const native = "--protocol=native"

func TestPubAndSub(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	c, dev := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", "--shards", "3", c})
	expectRun(t, cli.ExitOK, "", []string{"pub", "orders", native, "hello", "-p0", c}, "1 record to orders", "partition 0: offset 0")
	expectRun(t, cli.ExitOK, "a:1\nb:2\na:3\n", []string{"pub", "orders", native, "--key-delim", ":", c}, "3 records to orders")
	expectRun(t, cli.ExitUsage, "nokey\n", []string{"pub", "orders", native, "--key-delim", ":", c}, "nokey")
	file := filepath.Join(dev, "lines")
	if err := os.WriteFile(file, []byte("two\nlines"), 0o600); err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitOK, "", []string{"pub", "orders", native, "--file", file, "--whole", "--idempotent=false", c},
		"1 record")
	expectRun(t, cli.ExitOK, "", []string{"pub", "orders", native, "--file", file, "--key", "k", c}, "2 records")
	expectRun(t, cli.ExitNotFound, "", []string{"pub", "none", native, "x", c}, "felixctl topic create")
	expectRun(t, cli.ExitUsage, "", []string{"pub", "orders", native, "--file", file + "2", c}, "--file")

	sum := decode[struct {
		Stream    string `json:"topic"`
		Published int
		Offsets   []recordio.PublishedRange
	}](t, expectRun(t, cli.ExitOK, "", []string{"pub", "orders", native, "x", "-p0", "--count", "5", "--json", c}))
	if sum.Stream != "orders" || sum.Published != 5 || len(sum.Offsets) != 1 || sum.Offsets[0].Records != 5 ||
		*sum.Offsets[0].Last-*sum.Offsets[0].First != 4 {
		t.Errorf("got %+v", sum)
	}

	all := expectRun(t, cli.ExitOK, "", []string{"sub", "orders", native, "--exit", c}).out
	for line, n := range map[string]int{"hello\n": 1, "1\n": 1, "2\n": 1, "3\n": 1, "two\nlines\n": 2, "x\n": 5} {
		if got := strings.Count(all, line); got != n {
			t.Errorf("got %d of %q in %q", got, line, all)
		}
	}
	if strings.Index(all, "1\n") > strings.Index(all, "3\n") {
		t.Error("records with the same key were reordered")
	}
	for _, exit := range []string{"--exit=true", "--exit=false"} {
		expectRun(t, cli.ExitRejected, "", []string{"sub", "orders", native, "--from", "999999999", "--shard", "0", exit, c},
			"offset 999999999", "--from latest")
	}
	expectRun(t, cli.ExitOK, "", []string{"sub", "orders", native, "--exit", "--grep", "hel", "--format", "offsets", c},
		"0:0\thello\n", "1 of 12 records matched")
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"last":   {[]string{"--from", "-2", "--shard", "0", "-e"}, "x\nx\n"},
		"offset": {[]string{"--from", "0", "--until", "1", "--shard", "0"}, "hello\n"},
		"count":  {[]string{"--from", "earliest", "--shard", "0", "--count", "1"}, "hello\n"},
		"template": {
			[]string{"-e", "--shard", "0", "--count", "1", "--format", `%t/%p:%o %s %S %%\n`}, "orders/0:0 hello 5 %\n",
		},
		"end":    {[]string{"--from", "latest", "--exit"}, ""},
		"after":  {[]string{"--from", "@2101-01-01T00:00:00Z", "--exit"}, ""},
		"before": {[]string{"--from", "earliest", "--until", "@2001-01-01"}, ""},
		"now":    {[]string{"--from", "@2001-01-01", "--until", "latest", "--shard", "0", "--count", "1"}, "hello\n"},
	} {
		if got := expectRun(t, cli.ExitOK, "", append([]string{"sub", "orders", native, c}, tt.args...)).out; got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
	// --exit stops at the current end even if --until is in the future.
	soon := startCommand(t, strings.NewReader(""), "sub", "orders", native, "--exit", "--shard", "0", "--until", "@2101-01-01",
		"--grep", "hello", c)
	soon.wait(cli.ExitOK)
	if got := soon.out.String(); got != "hello\n" {
		t.Errorf("--exit with a future --until: got %q", got)
	}
	var event recordio.RecordJSON
	line := expectRun(t, cli.ExitOK, "",
		[]string{"sub", "orders", native, "-e", "--shard", "0", "--count", "1", "-o", "json", c}).out
	if err := json.Unmarshal([]byte(line), &event); err != nil || *event.Value != "hello" || *event.Offset != 0 ||
		event.Timestamp == nil || strings.Count(line, "\n") != 1 {
		t.Errorf("got %q, %v", line, err)
	}
	expectRun(t, cli.ExitOK, "\xff\x00", []string{"pub", "orders", native, "--whole", "-p0", c})
	expectRun(t, cli.ExitOK, "", []string{"sub", "orders", native, "--from", "-1", "--shard", "0", "-e", "--json", c},
		`"value_base64":"/wA="`)

	expectRun(t, cli.ExitNotFound, "", []string{"sub", "none", native, c},
		"felixctl: topic \"none\" does not exist: see felixctl topic list, "+
			"or create it with felixctl topic create none\n")
	expectRun(t, cli.ExitNotFound, "", []string{"pub", "none", native, "x", "-n", "shop", c},
		"does not exist",
		"felixctl topic create shop.none")
	expectRun(t, cli.ExitNotFound, "", []string{"sub", "orders", native, "--shard", "7", c},
		"no partition 7 (partition count: 3)")
	expectRun(t, cli.ExitUsage, "", []string{"sub", "orders", native, "--from", "0", c}, "select one with --partition")
	expectRun(t, cli.ExitRejected, "", []string{"sub", "orders", native, "--from", "999", "--shard", "0", c},
		"offset 999 is out of range", "--from latest")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "sub", c, "or"}, "orders\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "pub", c, ""}, "orders\n")
}

// TestStreamInMemory checks that pub and sub work on an in-memory stream and explain that it has no offsets.
func TestStreamInMemory(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "mem", "--durable=false", c})
	expectRun(t, cli.ExitOK, "", []string{"pub", "mem", "x", c}, "no offset: in-memory topics have no offsets")
	expectRun(t, cli.ExitOK, "", []string{"pub", "mem", "y", "--ack", "none", "--json", c}, `"first_offset": null`,
		`"without_offset": 1`, "--acks 0")
	expectRun(t, cli.ExitOK, "", []string{"sub", "mem", "--from", "earliest", "--count", "1", "--json", c},
		`"offset":null,"timestamp":null`)
	expectRun(t, cli.ExitOK, "",
		[]string{"sub", "mem", "--from", "earliest", "--count", "1", "--format", `%o %T %d\n`, c}, "-1 -1 -\n")
	expectRun(t, cli.ExitRejected, "", []string{"sub", "mem", "--exit", c}, "in-memory topic")
	expectRun(t, cli.ExitRejected, "", []string{"sub", "mem", "--from", "-3", c}, "in-memory topic")
}

// listSubscriptions returns the subscriptions to the stream "live", as reported by "inspect subs".
func listSubscriptions(t *testing.T, c string) []topiccmd.SubRow {
	t.Helper()
	list := decode[[]topiccmd.BrokerSubs](t,
		expectRun(t, cli.ExitOK, "", []string{"inspect", "subs", "live", "--json", c}))
	if len(list) != 1 || list[0].NodeID != "node-1" {
		t.Fatalf("got %+v", list)
	}
	return list[0].Subscriptions
}

// TestSubFollows checks that sub prints new records, appears in "inspect subs", and stops on --count, --until, an
// interrupt or a closed pipe.
func TestSubFollows(t *testing.T) {
	t.Parallel()
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "live", c})
	expectRun(t, cli.ExitOK, "", []string{"pub", "live", native, "old", c})
	nothing := strings.NewReader("")
	counted, endless := startCommand(t, nothing, "sub", "live", native, "--from=latest", "--count", "2", c),
		startCommand(t, nothing, "sub", "live", native, "--from=latest", c)
	testutil.Eventually(t, "two subscriptions", func() bool { return len(listSubscriptions(t, c)) == 2 })
	expectRun(t, cli.ExitOK, "", []string{"inspect", "subs", c}, "live/0", "p:developer", "BEHIND")
	expectRun(t, cli.ExitOK, "", []string{"inspect", "subs", "live", "--shard", "0", c}, "live/0")
	if got := decode[[]topiccmd.BrokerSubs](t, expectRun(t, cli.ExitOK, "", []string{"inspect", "subs", "--dropping", "--json", c})); len(got[0].Subscriptions) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitOK, "one\ntwo\nthree\n", []string{"pub", "live", native, c})
	counted.wait(cli.ExitOK)
	endless.out.wait(t, "three\n")
	endless.interrupt()
	endless.wait(cli.ExitOK)
	if counted.out.String() != "one\ntwo\n" || endless.out.String() != "one\ntwo\nthree\n" ||
		endless.err.String() != "" {
		t.Errorf("got %q, %q, %q", counted.out, endless.out, endless.err)
	}
	unfinished := startCommand(t, nothing, "sub", "live", native, "--from", "earliest", "--count", "100", c)
	unfinished.out.wait(t, "old\none\ntwo\nthree\n")
	unfinished.interrupt()
	unfinished.wait(cli.ExitInterrupted, "4 records read")
	until := fmt.Sprintf("@%d", time.Now().Add(2*time.Second).UnixMilli())
	if got := expectRun(t, cli.ExitOK, "", []string{"sub", "live", native, "--from", "earliest", "--until", until, c}).out; got != "old\none\ntwo\nthree\n" {
		t.Errorf("got %q", got)
	}
	var errs bytes.Buffer
	args := []string{"sub", "live", native, "--from", "earliest", c}
	if status := Main(t.Context(), cli.Process{Args: args, Out: &brokenPipeWriter{}, Err: &errs}); status != cli.ExitOK || errs.Len() > 0 {
		t.Errorf("closed output: got status %d, %q, want a silent exit", status, errs.String())
	}
}

// TestPubInterrupted checks that an interrupt stops pub while its input is open, and that pub reports the acknowledged
// records.
func TestPubInterrupted(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", c})
	in, feed := io.Pipe()
	defer func() { _ = feed.Close() }()
	pub := startCommand(t, in, "pub", "orders", native, c)
	if _, err := feed.Write([]byte("one\n")); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "the record is stored", func() bool {
		return expectRun(t, cli.ExitOK, "", []string{"sub", "orders", native, "--exit", c}).out == "one\n"
	})
	pub.interrupt()
	pub.wait(cli.ExitInterrupted, "1 record acknowledged")
	if got := pub.out.String(); !strings.Contains(got, "offset 0") {
		t.Errorf("got %q", got)
	}
}

func TestSubResumesAfterRestart(t *testing.T) {
	s := newServer(t)
	config := s.configFlag()
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", config})
	expectRun(t, cli.ExitOK, "", []string{"pub", "orders", native, "one", config})
	c := startCommand(t, strings.NewReader(""), "sub", "orders", native, "--from", "earliest", config)
	c.out.wait(t, "one\n")
	s.Stop()
	c.err.wait(t, "the server at "+s.Addrs().Native+" is unreachable")
	s.Restart()
	c.err.wait(t, "reconnected to the server")
	expectRun(t, cli.ExitOK, "", []string{"pub", "orders", native, "two", "--timeout", "60s", config})
	c.out.wait(t, "two\n")
	c.interrupt()
	c.wait(cli.ExitOK)
}

// TestPubReportsOutage checks that pub warns when the server stops and fails after --timeout.
func TestPubReportsOutage(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	s := newServer(t)
	config := s.configFlag()
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", config})
	in, feed := io.Pipe()
	defer func() { _ = feed.Close() }()
	c := startCommand(t, in, "pub", "orders", native, "--timeout", "3s", config)
	write := func(line string) {
		t.Helper()
		if _, err := io.WriteString(feed, line); err != nil {
			t.Fatal(err)
		}
	}
	write("one\n")
	testutil.Eventually(t, "the record is stored", func() bool {
		return expectRun(t, cli.ExitOK, "", []string{"sub", "orders", native, "--exit", config}).out == "one\n"
	})
	s.Stop()
	c.err.wait(t, "the server at "+s.Addrs().Native+" is unreachable")
	write("two\nthree\n")
	c.wait(cli.ExitUnreachable,
		"2 records to orders not acknowledged within 3s (outcome unknown): the server at "+s.Addrs().Native+" is unreachable")
	if got := c.out.String(); !strings.Contains(got, "1 record to orders, 2 not acknowledged") {
		t.Errorf("got %q", got)
	}
}
