package mirror

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
)

// The keys of control records (KIP-98).
const abortKey, commitKey, unknownKey = "\x00\x00\x00\x00", "\x00\x00\x00\x01", "\x00\x00\x00\x02"

func buildBatch(o recordbatch.BuilderOptions, keys ...string) batch {
	b := recordbatch.NewBuilder(nil, o)
	for _, key := range keys {
		b.Append(1, []byte(key), nil)
	}
	data, _ := b.Build()
	return parseBatch(data)
}

func parseBatch(data []byte) batch {
	h, _ := recordbatch.ParseHeader(data)
	return batch{h, data}
}

// controlBatch returns a control batch of producer 7.
func controlBatch(keys ...string) batch {
	return buildBatch(recordbatch.BuilderOptions{Control: true, Producer: &recordbatch.Producer{ID: 7}}, keys...)
}

// withHeader returns b with a changed header and a valid checksum.
func (b batch) withHeader(change func(*recordbatch.Header)) batch {
	change(&b.Header)
	data := append(recordbatch.AppendHeader(nil, b.Header), b.data[recordbatch.HeaderSize:]...)
	recordbatch.UpdateCRC(data)
	return parseBatch(data)
}

// claiming returns b with a header that claims count records in span offsets.
func (b batch) claiming(count, span int32) batch {
	return b.withHeader(func(h *recordbatch.Header) { h.RecordCount, h.LastOffsetDelta = count, span-1 })
}

// compacted returns b with only the records at the given offset deltas.
func (b batch) compacted(t *testing.T, keep ...int32) batch {
	data, _, err := recordbatch.Rebuild(nil, b.data, recordbatch.RebuildOptions{
		Keep: func(r *recordbatch.Record) bool { return slices.Contains(keep, r.OffsetDelta) }, KeepEmpty: true,
	})
	testutil.Must(t, err)
	return parseBatch(data)
}

func TestOnlyValidBatchesAreTakenFromAResponse(t *testing.T) {
	const (
		highWatermark, maxBytes = 1 << 20, 1000
		retried, fails          = "retried", "fails"
		versionPosition         = 16
	)
	at := func(offset int64, keys ...string) batch {
		return buildBatch(recordbatch.BuilderOptions{BaseOffset: offset}, keys...)
	}
	zipped := func(keys ...string) batch {
		return buildBatch(recordbatch.BuilderOptions{BaseOffset: 2, Codec: recordbatch.CodecGzip}, keys...)
	}
	sized := func(bytes int) []byte {
		overhead := len(at(2, strings.Repeat("x", 500)).data) - 500
		return at(2, strings.Repeat("x", bytes-overhead)).data
	}
	withByte := func(b batch, position int, value byte) []byte {
		data := slices.Clone(b.data)
		data[position] = value
		return data
	}
	oldMessage := func(bytes int) []byte {
		data := make([]byte, bytes)
		binary.BigEndian.PutUint32(data[8:], uint32(bytes-recordbatch.LengthEnd))
		data[versionPosition] = 1
		return data
	}
	one, two := at(2, "a"), at(2, "a", "b")
	first, second := one.data[recordbatch.HeaderSize:], two.data[len(one.data):]
	reordered := func(records ...[]byte) []byte {
		data := slices.Concat(append([][]byte{two.data[:recordbatch.HeaderSize]}, records...)...)
		recordbatch.UpdateCRC(data)
		return data
	}
	three := at(2, "a", "b", "c")
	unordered := slices.Concat(three.data[:recordbatch.HeaderSize], second, first, three.data[len(two.data):])
	recordbatch.UpdateCRC(unordered)
	repetitive := zipped(strings.Repeat("x", 2*maxBytes))
	for name, tt := range map[string]struct {
		records []byte // follow a valid batch with the offsets 0 and 1
		taken   bool
		outcome string
		text    string
	}{
		"next offset":               {records: one.data, taken: true},
		"cut short":                 {records: one.data[:len(one.data)-1]},
		"cut short in its header":   {records: one.data[:20]},
		"repeated offset":           {records: at(1, "a").data, outcome: retried, text: "out of order"},
		"up to the high watermark":  {records: at(highWatermark-2, "a", "b").data, taken: true},
		"beyond the high watermark": {records: at(highWatermark-1, "a", "b").data, outcome: retried, text: "out of order"},
		"wrong checksum":            {records: withByte(one, len(one.data)-2, 9), outcome: retried, text: "corrupt"},
		"unknown codec": {
			records: one.withHeader(func(h *recordbatch.Header) { h.Attributes |= 7 }).data, outcome: retried, text: "corrupt",
		},
		"later format version":   {records: withByte(one, versionPosition, 3), outcome: retried, text: "corrupt"},
		"damaged format version": {records: withByte(one, versionPosition, 1), outcome: retried, text: "format version"},
		"damaged format version, without records": {
			records: withByte(one.compacted(t), versionPosition, 1), outcome: retried, text: "format version",
		},
		"short old message":      {records: oldMessage(34), outcome: fails, text: "v0 or v1"},
		"old message of no size": {records: withByte(batch{data: oldMessage(34)}, 11, 0), outcome: fails, text: "v0 or v1"},
		"long old message":       {records: oldMessage(200), outcome: fails, text: "v0 or v1"},
		"old message cut short":  {records: oldMessage(200)[:100], outcome: fails, text: "v0 or v1"},
		"largest batch":          {records: sized(maxBytes), taken: true},
		"too large":              {records: sized(maxBytes + 1), outcome: fails, text: "memory_budget_bytes"},

		"compacted":                   {records: two.compacted(t, 1).data, taken: true},
		"compacted to nothing":        {records: two.compacted(t).data, taken: true},
		"compressed without records":  {records: zipped("a").claiming(0, 1).data, taken: true},
		"uncounted bytes":             {records: one.claiming(0, 1).data, taken: true},
		"no offsets":                  {records: one.claiming(0, 0).data, outcome: fails, text: "before offset 3"},
		"negative count":              {records: zipped("a").claiming(-1, 1).data, outcome: fails, text: "record count"},
		"more records than offsets":   {records: zipped("a", "b").claiming(2, 1).data, outcome: fails, text: "record count"},
		"missing record":              {records: at(2, "long").claiming(2, 2).data, outcome: fails, text: "is invalid"},
		"implausible count":           {records: zipped("a").claiming(1000, 1000).data, outcome: fails, text: "offset 1002"},
		"large once it is decoded":    {records: repetitive.data, taken: true},
		"offsets that repeat":         {records: reordered(first, first), outcome: fails, text: "is invalid"},
		"offsets that fall, and rise": {records: unordered, outcome: fails, text: "is invalid"},
		"unreadable control batch": {
			records: controlBatch(unknownKey).withHeader(func(h *recordbatch.Header) { h.BaseOffset = 2 }).claiming(2, 2).data,
			taken:   true,
		},
	} {
		records := slices.Clip(slices.Concat(at(0, "a", "b").data, tt.records))
		batches, err := splitBatches(records, highWatermark, maxBytes)
		outcome := ""
		if errors.As(err, new(*failure)) {
			outcome = fails
		} else if err != nil {
			outcome = retried
		}
		if outcome != tt.outcome || !strings.Contains(fmt.Sprint(err), tt.text) {
			t.Errorf("%s: the outcome is %q (%v), want %q with %q", name, outcome, err, tt.outcome, tt.text)
		}
		if len(batches) == 0 || (len(batches) == 2) != tt.taken {
			t.Errorf("%s: %d batches were taken", name, len(batches))
		}
	}
}

func TestOnlyACommitOrAbortRecordEndsATransaction(t *testing.T) {
	producer := &recordbatch.Producer{ID: 7}
	for name, tt := range map[string]struct {
		batch            batch
		isMarker, commit bool
	}{
		"commit":                        {controlBatch(commitKey), true, true},
		"abort":                         {batch: controlBatch(abortKey), isMarker: true},
		"another type":                  {batch: controlBatch(unknownKey)},
		"short key":                     {batch: controlBatch(abortKey[:3])},
		"record removed":                {batch: controlBatch(commitKey).compacted(t)},
		"two offsets":                   {batch: controlBatch(commitKey, commitKey)},
		"no producer":                   {batch: buildBatch(recordbatch.BuilderOptions{Control: true}, commitKey)},
		"data with the key of a marker": {batch: buildBatch(recordbatch.BuilderOptions{Producer: producer}, commitKey)},
		"compressed": {batch: controlBatch(commitKey).withHeader(func(h *recordbatch.Header) {
			h.Attributes |= int16(recordbatch.CodecGzip)
		})},
	} {
		m, isMarker := tt.batch.marker()
		if isMarker != tt.isMarker || isMarker && m != (recordbatch.Marker{ProducerID: 7, Commit: tt.commit}) {
			t.Errorf("%s: got %+v, %v", name, m, isMarker)
		}
	}
}

func TestBatchesMatchByTheRecordsThatBothHave(t *testing.T) {
	options := recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: 7}}
	full, other := buildBatch(options, "a", "b", "c"), buildBatch(options, "a", "x", "c")
	commit := controlBatch(commitKey)
	// Felix's own markers have more fields than the source's.
	stored, err := recordbatch.Marker{ProducerID: 7, Commit: true}.Build(1)
	testutil.Must(t, err)
	ownCommit := parseBatch(stored).withHeader(func(h *recordbatch.Header) { h.BaseSequence = 0 })
	type header = recordbatch.Header
	for name, c := range map[string]struct {
		a, b batch
		same bool
	}{
		"equal":                   {full, full, true},
		"compacted":               {full, full.compacted(t, 1), true},
		"compacted and different": {full, other.compacted(t, 1), false},
		"no record in common":     {full.compacted(t, 0), other.compacted(t, 1), true},
		"different":               {full, other, false},
		"shorter":                 {full, buildBatch(options, "a", "b"), false},
		"begins earlier": {
			full.compacted(t, 0), buildBatch(options, "b", "c").withHeader(func(h *header) { h.BaseOffset = 1 }), false,
		},
		"another time":           {full, full.withHeader(func(h *header) { h.BaseTimestamp++ }), false},
		"another producer":       {full, full.withHeader(func(h *header) { h.ProducerID++ }), false},
		"another producer epoch": {full, full.withHeader(func(h *header) { h.ProducerEpoch++ }), false},
		"another sequence":       {full, full.withHeader(func(h *header) { h.BaseSequence++ }), false},
		"gap":                    {full, parseBatch(recordbatch.Empty(0, 9, 0)), true},
		"unknown control batch":  {full, controlBatch(unknownKey), true},
		"marker written anew":    {ownCommit, commit, true},
		"another outcome":        {ownCommit, controlBatch(abortKey), false},
		"marker and data":        {commit, buildBatch(options, commitKey), false},
	} {
		for _, pair := range [][2]*batch{{&c.a, &c.b}, {&c.b, &c.a}} {
			if same, err := sameBatch(pair[0], pair[1], 1<<20); err != nil || same != c.same {
				t.Errorf("%s: got %v, %v", name, same, err)
			}
		}
	}
}

// Such a batch is copied without being decoded, so it must not keep the copy from continuing either.
func TestUnchangedBatchMatchesEvenIfItIsTooLargeToDecode(t *testing.T) {
	options := recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip}
	large, small := buildBatch(options, strings.Repeat("x", 2000)), buildBatch(options, "x")
	if same, err := sameBatch(&large, &large, 1000); !same || err != nil {
		t.Errorf("the same batch: got %v, %v", same, err)
	}
	for _, pair := range [][2]*batch{{&large, &small}, {&small, &large}} {
		if _, err := sameBatch(pair[0], pair[1], 1000); !errors.Is(err, recordbatch.ErrDecodedTooLarge) {
			t.Errorf("another batch: got %v, want that it is too large", err)
		}
	}
}
