package ctl

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

// randomField returns null, empty, binary or text data. The text has characters that JSON or a line reader could alter.
func randomField(rng *rand.Rand) []byte {
	data := []byte{}
	switch rng.IntN(6) {
	case 0:
		return nil
	case 1:
	case 2, 3:
		for range rng.IntN(40) {
			data = append(data, byte(rng.Uint32()))
		}
	default:
		runes := []rune("a \"\\\n\r\x00\x7f\u0085\u2028\ufeff\ufffd<é😀")
		for range rng.IntN(20) {
			data = append(data, string(runes[rng.IntN(len(runes))])...)
		}
	}
	return data
}

func testRoundTrip(t *testing.T, count int, seed uint64) {
	const partitions = 3
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create source -p 3 -c retention.ms=-1")
	run(cli.ExitOK, "topic create copy -p 3 -c retention.ms=-1")
	c, err := kgo.NewClient(kgo.SeedBrokers(s.Addrs().Kafka), kgo.DefaultProduceTopic("source"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ConsumeTopics("copy"))
	testutil.Must(t, err)
	defer c.Close()

	rng := rand.New(rand.NewPCG(seed, 0))
	records := make([]*kgo.Record, count)
	var want [partitions][]*kgo.Record
	for i := range records {
		r := &kgo.Record{
			Key: randomField(rng), Value: randomField(rng), Partition: rng.Int32N(partitions),
			Timestamp: time.UnixMilli(rng.Int64N(1_600_000_000_000)),
		}
		for range rng.IntN(3) {
			name := string(randomField(rng))
			for range 1 + rng.IntN(2) {
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: randomField(rng)})
			}
		}
		records[i], want[r.Partition] = r, append(want[r.Partition], r)
	}
	testutil.Must(t, c.ProduceSync(t.Context(), records...).FirstErr())

	exported := run(cli.ExitOK, "consume source --exit -o json").out
	if got := expectRun(t, cli.ExitOK, exported, []string{"pub", "copy", "--format=json", s.configFlag()},
		fmt.Sprintf("wrote %d records", count)); strings.Contains(got.err, "retention") {
		t.Errorf("got %q", got.err)
	}
	for read := 0; read < count; {
		fetches := c.PollFetches(t.Context())
		testutil.Must(t, fetches.Err())
		for got := range fetches.RecordsAll() {
			r := want[got.Partition][got.Offset]
			sameHeaders := len(got.Headers)+len(r.Headers) == 0 || reflect.DeepEqual(got.Headers, r.Headers)
			if !reflect.DeepEqual([][]byte{got.Key, got.Value}, [][]byte{r.Key, r.Value}) || !sameHeaders ||
				!got.Timestamp.Equal(r.Timestamp) {
				t.Fatalf("seed %d: got %#v, want %#v", seed, got, r)
			}
			read++
		}
	}
}

func TestTopicIsEqualAfterARoundTripThroughJSON(t *testing.T) { testRoundTrip(t, 1000, 1) }

func TestLargeTopicIsEqualAfterARoundTripThroughJSON(t *testing.T) {
	testutil.Slow(t)
	testRoundTrip(t, 100_000, 2)
}

func TestProduceErrorNamesItsLineAndTheRecordsWritten(t *testing.T) {
	config := newServer(t).configFlag()
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "t", "-p", "1", "-c", "max.message.bytes=1000", config})
	for _, command := range []string{"produce", "pub"} {
		expectRun(t, cli.ExitUsage, "a,1\n\nb,2\noops\nc,3\n", []string{command, "t", "-", "-K", ",", config},
			`line 4: key delimiter "," not found in "oops"; wrote 2 records before that`)
	}
	large := strings.Repeat("x", 2000) + "\n"
	expectRun(t, cli.ExitRejected, "a\n"+large, []string{"produce", "t", config}, "line 2: ", "wrote 1 record, not necessarily")
	expectRun(t, cli.ExitRejected, large, []string{"pub", "t", config}, "line 1, or a later line", "wrote 0 records")

	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "c", "-c", "cleanup.policy=compact", config})
	produce := []string{"produce", "c", "--format=json", config}
	expectRun(t, cli.ExitRejected, `{"key":"","value":""}`+"\n"+`{"value":""}`, produce, "line 2: ", "needs a key",
		"wrote 1 record before")
	expectRun(t, cli.ExitRejected, `{"key":"","value":"","timestamp_ms":1700000000000000}`, produce,
		"line 1, or a later line", "check that it is in milliseconds")
}

func TestProduceJSONChoosesPartitions(t *testing.T) {
	config := newServer(t).configFlag()
	run := runner(t, config)
	produce := func(status int, in, flags string, parts ...string) {
		t.Helper()
		expectRun(t, status, in, append([]string{"produce", "t", "--format=json", config}, strings.Fields(flags)...), parts...)
	}
	run(cli.ExitOK, "topic create t -p 2")
	const lines = `{"partition":1,"value":"a"}` + "\n" + `{"partition":2,"key":"k","value":"b"}` + "\n" + `{"value":"c"}`
	produce(cli.ExitNotFound, lines, "", "line 2: topic t has no partition 2", "--partition -1", "wrote 1 record before")
	produce(cli.ExitOK, lines, "--partition 0", "partition 0: offsets 0 to 2")
	produce(cli.ExitOK, lines, "--partition -1", "wrote 3 records")
	produce(cli.ExitOK, `{"partition":1,"value":"n","headers":[{"name":"a","value":"1"}]}`, "--protocol native -H b=2",
		"partition 1")
	run(cli.ExitOK, `consume t -p 1 --from -1 --exit --format %s:%h`, "n:a=1,b=2")
	produce(cli.ExitUsage, lines, "--key k", "cannot be combined")
}

func TestProduceJSONReportsTimestampsThatWillNotLast(t *testing.T) {
	run := runner(t, newServer(t).configFlag())
	const old = ` --format json {"timestamp":"2020-01-01T00:00:00Z","value":"a"}`
	run(cli.ExitOK, "produce created"+old, "older than the retention of created")
	run(cli.ExitOK, "produce created"+old, "older than the retention of created")
	run(cli.ExitUsage, "produce created --protocol native"+old, "cannot keep a record's timestamp")
	run(cli.ExitOK, "topic create appended -c message.timestamp.type=LogAppendTime")
	run(cli.ExitOK, "produce appended"+old, "replaces the records' timestamps")
}

func TestProduceJSONNeverStoresDecodedValues(t *testing.T) {
	config := newServer(t).configFlag()
	run := runner(t, config)
	schema := filepath.Join(t.TempDir(), "n.avsc")
	testutil.Must(t, os.WriteFile(schema, []byte("\xff\xfe\"\x00i\x00n\x00t\x00\"\x00"), 0o600))
	expectRun(t, cli.ExitOK, "", []string{"schema", "register", "n", schema, config})
	expectRun(t, cli.ExitOK, "\ufeff7\r\n", []string{"produce", "source", "--whole", "--schema=n", config})
	decoded, produce := run(cli.ExitOK, "consume source -e -o json").out, []string{"produce", "copy", "--format=json", config}
	expectRun(t, cli.ExitUsage, decoded, produce, "line 1: the value was decoded", "--no-decode")
	expectRun(t, cli.ExitOK, decoded, append(produce, "--schema=n"))
	expectRun(t, cli.ExitOK, run(cli.ExitOK, "consume source -e -o json --no-decode").out, produce)
	stored := run(cli.ExitOK, "consume source -e --no-decode").out
	if got := run(cli.ExitOK, "consume copy -e --no-decode").out; got != stored+stored {
		t.Errorf("got %q, want twice %q", got, stored)
	}
}

func TestImportKeepsTheVersionAndMessageOfEachRecord(t *testing.T) {
	const (
		first  = `syntax="proto3"; package shop; message Paid {int32 cents=1;} message Refunded {int32 cents=1;}`
		second = first + ` message Lost {int32 cents=1;}`
	)
	config := newServer(t).configFlag()
	run := runner(t, config)
	v1, v2 := schemaFile(t, "s.proto", first), schemaFile(t, "s.proto", second)
	for _, line := range []string{
		"schema register source " + v1, "schema register source " + v2,
		// The same schemas have other version numbers here, and one is deleted.
		"schema compatibility --set none", "schema register copy " + v2, "schema register copy " + v1,
		"schema rm copy --version 1 -y", "schema register newest " + v2,
		`produce source {"cents":1} --schema source --schema-version 1 --schema-message Refunded`,
		`produce source {"cents":2} -k {"cents":3} --schema source --key-schema source --key-schema-message Lost`,
		"schema register source-value " + v1, // the records have eight bytes, like a number
	} {
		run(cli.ExitOK, line)
	}
	export := run(cli.ExitOK, "consume source -e -o json", `"message":"shop.Refunded"`, `"message":"shop.Lost"`).out
	produce := func(status int, input, subject string, flags []string, want ...string) {
		t.Helper()
		args := []string{"produce", subject, "--format=json", "--schema", subject, "--key-schema", subject, config}
		expectRun(t, status, input, append(args, flags...), want...)
	}
	produce(cli.ExitOK, export, "copy", nil)
	const stored = " -e --no-decode --format %k%s"
	if got, want := run(cli.ExitOK, "consume copy"+stored).out, run(cli.ExitOK, "consume source"+stored).out; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	produce(cli.ExitUsage, export, "newest", nil, "line 1", "no version of newest equals", "--schema-version")
	produce(cli.ExitOK, export, "newest", []string{"--schema-version=-1"})
	produce(cli.ExitUsage, export, "copy", []string{"--schema-message=Paid"}, "the record is a shop.Refunded")
	const unnamed = `{"value":"{}","value_schema":{"id":"1","type":"PROTOBUF"}}`
	produce(cli.ExitUsage, unnamed, "copy", nil, "does not name its Protobuf message")
	produce(cli.ExitOK, unnamed, "copy", []string{"--schema-message=Paid"})
	produce(cli.ExitUsage, export, "copy", []string{"-H", "__value_schema_id=x"}, "either --schema or the header")
}

func TestDataThatOnlyResemblesASchemaIDIsPrintedAsStored(t *testing.T) {
	config := newServer(t).configFlag()
	run := runner(t, config)
	long := schemaFile(t, "s.avsc", `"long"`)
	run(cli.ExitOK, "schema register other-value "+long)
	// The value is the number 25,198,593, and the key could start with a GUID.
	const record = `{"key":"\u0001 a binary key of some length","value_base64":"AAAAAAGAgAE="}`
	expectRun(t, cli.ExitOK, record, []string{"produce", "counts", "--format=json", config})
	readers := []string{"consume counts -e -o json", "queue jobs counts q -o json"}
	for _, line := range readers {
		if out := run(cli.ExitOK, line, "AAAAAAGAgAE=").out; strings.Contains(out, "_schema") {
			t.Errorf("%s: got %s", line, out)
		}
	}
	run(cli.ExitOK, "schema register counts-value "+long)
	for _, line := range readers {
		run(cli.ExitOK, line, `"8192"`)
	}
}

func TestSchemaFileMustBeUTF8(t *testing.T) {
	run := runner(t, newServer(t).configFlag())
	for _, command := range []string{"register", "check"} {
		run(cli.ExitUsage, "schema "+command+" s "+schemaFile(t, "s.json", "{\n\"const\":\"Malm\xf6\"}"), "line 2", "UTF-8")
	}
	run(cli.ExitOK, "schema register s "+schemaFile(t, "s.json", `{"const":"Malmö"}`))
}
