package clients

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

// codecNames is indexed by the codec ID in batch attributes. TestCodecMatrix writes codec n to partition n.
var codecNames = []string{"none", "gzip", "snappy", "lz4", "zstd"}

// xerialMagic is the prefix of xerial (snappy-java) framing.
var xerialMagic = []byte{0x82, 'S', 'N', 'A', 'P', 'P', 'Y', 0}

// fixture returns records to produce: edge cases first, then repetitive records that every codec can compress.
func fixture(partition int32, f driver.Features) []agent.Record {
	binary := make([]byte, 256)
	for i := range binary {
		binary[i] = byte(i)
	}
	text := []byte("value of a record that repeats itself: " + strings.Repeat("felix ", 60))
	records := []agent.Record{
		{Key: []byte("k1"), Value: text},
		{Key: nil, Value: append([]byte("no key "), text...)},
		{Key: []byte{}, Value: []byte{}},
		{Key: []byte("tombstone"), Value: nil},
		{Key: []byte("ключ"), Value: []byte("värde")},
		{Key: []byte("headers"), Value: text, Headers: []agent.Header{
			{Key: "h1", Value: []byte("a")},
			{Key: "h2", Value: []byte("b")},
			{Key: "h1", Value: []byte("c")},
			{Key: "empty", Value: []byte{}},
			{Key: "null", Value: nil},
		}},
	}
	if !f.TextOnly {
		records = append(records,
			agent.Record{Key: binary, Value: append([]byte("line\nline\ttab\x00"), binary...)},
			agent.Record{Key: nil, Value: nil, Headers: []agent.Header{{Key: "only", Value: binary}}})
	}
	if f.NoNullHeader {
		records[5].Headers[4].Value = []byte{}
	}
	if f.NoEmptyPair {
		records[len(records)-1].Key = []byte("a key")
	}
	for i := range 100 {
		records = append(records, agent.Record{Key: fmt.Appendf(nil, "bulk-%03d", i), Value: text})
	}
	base := time.Now().Add(-time.Hour).UnixMilli()
	for i := range records {
		records[i].Partition = partition
		if !f.NoTimestamps {
			// Make timestamps non-monotonic to cover negative deltas.
			records[i].Timestamp = base + int64(i)*1000 - int64(i%3)*5000
		}
	}
	return records
}

// producedPartition holds the records that TestCodecMatrix produced to one partition.
type producedPartition struct {
	records  []agent.Record
	from, to time.Time // brackets the produce call, to check client-assigned timestamps
}

// TestCodecMatrix produces with every client and codec, checks the codec of the stored batches, and reads the records
// back with every client.
func TestCodecMatrix(t *testing.T) {
	for _, w := range suite.clients {
		topic := newTopic(t, int32(len(codecNames)), nil)
		var parts []producedPartition
		forClient(t, "codecs", w, func(t *testing.T, w *driver.Client) {
			parts = writeCodecs(t, w, topic)
			checkStored(t, w, topic, parts)
		})
		if parts == nil {
			continue
		}
		for _, reader := range suite.clients {
			t.Run(strings.ReplaceAll(w.Name+" read by "+reader.Name, " ", "-"), func(t *testing.T) {
				requireCanConsume(t, reader)
				t.Cleanup(func() { suite.results.Record("record-fields", reader.Name, !t.Failed()) })
				intact := readBack(t, w, reader, topic, parts)
				for range intact {
					suite.results.RecordCodecRead(w.Name, reader.Name)
				}
				suite.results.Record("snappy-framing", reader.Name, slices.Contains(intact, "snappy"))
			})
		}
	}
}

// writeCodecs produces the fixture once per codec, each to a separate partition.
func writeCodecs(t *testing.T, w *driver.Client, topic string) []producedPartition {
	var parts []producedPartition
	for codec, name := range codecNames {
		part := producedPartition{records: fixture(int32(codec), w.Features), from: time.Now().Truncate(time.Millisecond)}
		res := call(t, w, agent.Request{Op: agent.OpProduce, Topic: topic, Codec: name, Records: part.records})
		part.to = time.Now()
		if !w.Features.NoOffsets {
			for i, offset := range res.Offsets {
				if offset != int64(i) {
					t.Fatalf("%s: record %d was acknowledged at offset %d", name, i, offset)
				}
			}
		}
		parts = append(parts, part)
	}
	return parts
}

// checkStored checks the codec, snappy framing and record count of the stored batches.
func checkStored(t *testing.T, w *driver.Client, topic string, parts []producedPartition) {
	for codec, name := range codecNames {
		records := 0
		for _, b := range fetchBatches(t, topic, int32(codec), 0) {
			records += int(b.count)
			// kcat sends each edge-case record separately, and leaves such tiny batches uncompressed.
			if b.codec != codec && (b.count > 5 || b.codec != 0) {
				t.Errorf("%s: batch at offset %d with %d records is stored with codec %d", name, b.base, b.count, b.codec)
			}
			if name == "snappy" && b.codec == codec {
				if xerial := bytes.HasPrefix(b.payload, xerialMagic); xerial != w.Features.Xerial {
					t.Errorf("snappy: xerial framing is %v", xerial)
				}
			}
		}
		if records != len(parts[codec].records) {
			t.Errorf("%s: %d records stored, want %d", name, records, len(parts[codec].records))
		}
	}
}

// readBack consumes all partitions with reader and returns the codecs whose records all match.
func readBack(t *testing.T, w, reader *driver.Client, topic string, parts []producedPartition) (intact []string) {
	res, err := tryCall(t, reader, agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{0, 1, 2, 3, 4}, From: agent.FromBeginning})
	if err != nil {
		t.Error(err)
		return nil
	}
	byPartition := make([][]agent.Record, len(codecNames))
	for _, r := range res.Records {
		byPartition[r.Partition] = append(byPartition[r.Partition], r)
	}
	for codec, name := range codecNames {
		if problem := diffPartition(w, reader, byPartition[codec], parts[codec]); problem != "" {
			t.Errorf("%s: %s", name, problem)
			continue
		}
		intact = append(intact, name)
	}
	return intact
}

// diffPartition describes the first difference between the consumed and produced records, or returns "".
func diffPartition(w, reader *driver.Client, got []agent.Record, part producedPartition) string {
	if len(got) != len(part.records) {
		return fmt.Sprintf("%d records, want %d", len(got), len(part.records))
	}
	for i, r := range got {
		want := part.records[i]
		want.Offset = int64(i)
		if w.Features.NoTimestamps {
			if r.Timestamp < part.from.UnixMilli() || r.Timestamp > part.to.UnixMilli() {
				return fmt.Sprintf("record %d has timestamp %d, written between %d and %d", i, r.Timestamp, part.from.UnixMilli(), part.to.UnixMilli())
			}
			want.Timestamp = r.Timestamp
		}
		if reader.Features.TextOnly {
			want.Headers = slices.Clone(want.Headers)
			hideBinaryHeaders(r.Headers, want.Headers)
		}
		if reader.Features.EmptyIsNull {
			r, want = emptyToNull(r), emptyToNull(want)
		}
		if w.Features.HeaderMap || reader.Features.HeaderMap {
			want.Headers = groupHeadersByKey(want.Headers)
		}
		if diff := diffRecord(r, want); diff != "" {
			return fmt.Sprintf("record %d: %s", i, diff)
		}
	}
	return ""
}

// emptyToNull returns a copy of r with empty keys, values and header values replaced by nil.
func emptyToNull(r agent.Record) agent.Record {
	null := func(b []byte) []byte {
		if len(b) == 0 {
			return nil
		}
		return b
	}
	r.Key, r.Value, r.Headers = null(r.Key), null(r.Value), slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = null(r.Headers[i].Value)
	}
	return r
}

// groupHeadersByKey makes headers with the same key adjacent, as a client that stores them in a map does.
func groupHeadersByKey(headers []agent.Header) []agent.Header {
	var out []agent.Header
	for i, h := range headers {
		if slices.ContainsFunc(headers[:i], func(before agent.Header) bool { return before.Key == h.Key }) {
			continue
		}
		for _, same := range headers[i:] {
			if same.Key == h.Key {
				out = append(out, same)
			}
		}
	}
	return out
}

// hideBinaryHeaders clears header values that contain a NUL byte, which kcat cannot print, in both got and want.
func hideBinaryHeaders(got, want []agent.Header) {
	for i, h := range want {
		if i < len(got) && bytes.IndexByte(h.Value, 0) >= 0 {
			got[i].Value, want[i].Value = nil, nil
		}
	}
}

// diffRecord describes the first difference between two records, or returns "". It distinguishes null from empty.
func diffRecord(got, want agent.Record) string {
	same := func(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }
	switch {
	case got.Partition != want.Partition || got.Offset != want.Offset:
		return fmt.Sprintf("at %d/%d, want %d/%d", got.Partition, got.Offset, want.Partition, want.Offset)
	case got.Timestamp != want.Timestamp:
		return fmt.Sprintf("timestamp %d, want %d", got.Timestamp, want.Timestamp)
	case !same(got.Key, want.Key):
		return fmt.Sprintf("key %s, want %s", formatBytes(got.Key), formatBytes(want.Key))
	case !same(got.Value, want.Value):
		return fmt.Sprintf("value %s, want %s", formatBytes(got.Value), formatBytes(want.Value))
	case len(got.Headers) != len(want.Headers):
		return fmt.Sprintf("%d headers, want %d", len(got.Headers), len(want.Headers))
	}
	for i, h := range got.Headers {
		if h.Key != want.Headers[i].Key || !same(h.Value, want.Headers[i].Value) {
			return fmt.Sprintf("header %d is %q=%s, want %q=%s", i, h.Key, formatBytes(h.Value), want.Headers[i].Key, formatBytes(want.Headers[i].Value))
		}
	}
	return ""
}

func formatBytes(b []byte) string {
	if b == nil {
		return "null"
	}
	return fmt.Sprintf("%.60q", b)
}
