package journal

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

var allowRecord = cmp.AllowUnexported(record{})

// sampleRecords returns at least one record of each kind.
func sampleRecords() []record {
	s := ids.ShardID{Topic: ids.TopicID{1, 2, 3, 15: 9}, Partition: 70_000}
	return []record{
		{
			kind: kindMark, shard: s, mark: Mark{
				End: 1 << 40, Segment: 1 << 39, Bytes: 1 << 30, Headers: 0xdeadbeef,
			}, synced: 77,
		},
		{kind: kindStart, shard: s, offset: 1 << 50},
		{kind: kindCommit, shard: s, offset: 5, synced: 1 << 40},
		{kind: kindForget, shard: ids.ShardID{Topic: s.Topic}},
		{kind: kindSyncFailed, shard: s},
		{kind: kindStart, shard: s.WithKind(ids.QueueLog), offset: 3},
		{kind: kindStartEpoch, shard: s, offset: 9, epoch: 7},
		{kind: kindPurged, shard: s, offset: 8},
		{kind: kindDrop, shard: s},
		{kind: kindMarker, shard: s, marker: Marker{Epoch: 9, LastEpoch: -1, End: 1 << 40}},
		{kind: kindRedo, redo: Redo{Laps: 1<<63 + 1, Kept: 5}},
		{kind: kindGeneration, shard: s, generation: 1 << 40},
		{kind: kindClean},
		{kind: kindOpened},
		{kind: kindSynced, synced: 4711},
		{kind: kindUnknownMarks},
	}
}

func TestRecordRoundTrip(t *testing.T) {
	var all []byte
	for _, want := range sampleRecords() {
		b := appendRecord([]byte("prefix"), want)[6:]
		got, n, err := parseRecord(append(bytes.Clone(b), "more"...))
		if err != nil || n != len(b) {
			t.Fatalf("kind %d: %d of %d bytes, %v", want.kind, n, len(b), err)
		}
		if diff := cmp.Diff(want, got, allowRecord); diff != "" {
			t.Errorf("kind %d (-want +got):\n%s", want.kind, diff)
		}
		for cut := range b {
			if _, _, err := parseRecord(b[:cut]); !errors.Is(err, errShort) {
				t.Fatalf("kind %d truncated to %d bytes: %v", want.kind, cut, err)
			}
		}
		for at := range b {
			bad := bytes.Clone(b)
			bad[at] ^= 1 << (at % 8)
			if _, _, err := parseRecord(bad); err == nil {
				t.Fatalf("kind %d: flip at byte %d was not detected", want.kind, at)
			}
		}
		all = append(all, b...)
	}
	for _, want := range sampleRecords() { // back to back
		got, n, err := parseRecord(all)
		if err != nil || got != want {
			t.Fatalf("%+v, %v; want %+v", got, err, want)
		}
		all = all[n:]
	}
}

// These records have valid checksums but invalid fields.
func TestParseRejectsMalformedRecords(t *testing.T) {
	tests := []struct {
		name   string
		mutate func(b []byte) []byte
		want   error
	}{
		{"unknown_kind", func(b []byte) []byte { b[6] = 99; return b }, errUnknown},
		{"obsolete_kind", func(b []byte) []byte { b[6] = byte(kindObsolete); return b }, ErrOldFormat},
		{"unknown_log_kind", func(b []byte) []byte { b[7] = 99; return b }, errUnknown},
		{
			"too_long", func(b []byte) []byte { b[4], b[5] = 0xff, 0xff; return append(b, make([]byte, 1<<16)...) },
			errCorrupt,
		},
		{"short_payload", func(b []byte) []byte { b[5]--; return b[:len(b)-1] }, errCorrupt},
		{"long_payload", func(b []byte) []byte { b[5]++; return append(b, 0) }, errCorrupt},
		{"negative_synced", func(b []byte) []byte { b[8] = 0x80; return b }, errCorrupt},
	}
	for _, tc := range tests {
		for _, r := range sampleRecords()[:4] {
			b := tc.mutate(appendRecord(nil, r))
			head := bytes.Clone(b)
			rechecksumRecord(head)
			if _, _, err := parseRecord(head); !errors.Is(err, tc.want) {
				t.Errorf("%s of kind %d: %v, want %v", tc.name, r.kind, err, tc.want)
			}
		}
	}
}

// rechecksumRecord recomputes the checksum of one encoded record.
func rechecksumRecord(b []byte) {
	file := append(make([]byte, headerBytes), b...)
	rechecksum(file)
	copy(b, file[headerBytes:])
}

func TestHeaderRoundTrip(t *testing.T) {
	want := fileHeader{seq: 1 << 40, initialBytes: 12345}
	b := appendHeader(nil, want)
	if len(b) != headerBytes {
		t.Fatalf("%d bytes", len(b))
	}
	if got, err := parseHeader(b); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
	for at := range b {
		bad := bytes.Clone(b)
		bad[at] ^= 2
		if _, err := parseHeader(bad); err == nil {
			t.Errorf("flip at byte %d was not detected", at)
		}
	}
	for n := range b {
		if _, err := parseHeader(b[:n]); !errors.Is(err, errHeader) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
	flags := bytes.Clone(b)
	flags[11] = 1
	rechecksum(flags)
	if _, err := parseHeader(flags); !errors.Is(err, ErrVersion) {
		t.Errorf("unknown flags: %v", err)
	}
	foreign := bytes.Clone(b)
	copy(foreign, "FELIXSEG")
	rechecksum(foreign)
	if _, err := parseHeader(foreign); !errors.Is(err, errHeader) {
		t.Errorf("the magic of another file type: %v", err)
	}
	small := appendHeader(nil, fileHeader{seq: 1, initialBytes: 3})
	if _, err := parseHeader(small); !errors.Is(err, errHeader) {
		t.Errorf("initial records that end inside the header: %v", err)
	}
}

func TestReplayDistinguishesTornWriteFromCorruption(t *testing.T) {
	record := func(synced int64, commit ids.Offset) []byte {
		return appendRecord(nil, record{kind: kindCommit, shard: shard(1), offset: commit, synced: synced})
	}
	head := appendHeader(nil, fileHeader{seq: 3, initialBytes: headerBytes})
	one := int64(len(record(0, 0)))
	join := func(parts ...[]byte) []byte { return bytes.Join(parts, nil) }
	broken := func(b []byte) []byte { c := bytes.Clone(b); c[20] ^= 1; return c }
	ofKind := func(k kind, b []byte) []byte { b[6] = byte(k); rechecksumRecord(b); return b }
	tests := []struct {
		name   string
		file   []byte
		good   int64 // length of the valid prefix, or -1 for an error
		commit ids.Offset
	}{
		{"nothing", head, headerBytes, 0},
		{"two", join(head, record(0, 1), record(0, 2)), headerBytes + 2*one, 2},
		{"torn_last", join(head, record(0, 1), record(0, 2)[:30]), headerBytes + one, 1},
		{"broken_last", join(head, record(0, 1), broken(record(0, 2))), headerBytes + one, 1},
		{"corrupt_unsynced_record", join(head, broken(record(0, 1)), record(0, 2)), headerBytes, 0},
		{"corrupt_synced_record", join(head, broken(record(0, 1)), record(headerBytes+one, 2)), -1, 0},
		{"synced_length_beyond_record", join(head, record(headerBytes+9*one, 1)), headerBytes, 0},
		{
			"truncated_first_record", join(head, record(0, 1), record(headerBytes+one, 2))[:headerBytes+one-3],
			headerBytes, 0,
		},
		{
			"stale_record_after_torn_write", join(head, broken(record(0, 1)), record(headerBytes+9*one, 2)),
			headerBytes, 0,
		},
		{"trailing_zeros", join(head, record(0, 1), make([]byte, 900)), headerBytes + one, 1},
		{"wrong_number", join(appendHeader(nil, fileHeader{seq: 4, initialBytes: headerBytes}), record(0, 1)), -1, 0},
		{
			"truncated_initial_records", join(appendHeader(nil, fileHeader{seq: 3, initialBytes: headerBytes + 2*one}),
				record(0, 1)), -1, 0,
		},
		{
			"corrupt_initial_records", join(appendHeader(nil, fileHeader{seq: 3, initialBytes: headerBytes + 2*one}),
				record(0, 1), broken(record(0, 2))), -1, 0,
		},
		{"unknown_kind", join(head, ofKind(77, record(0, 1))), -1, 0},
		{"unknown_kind_with_any_synced_length", join(head, ofKind(77, record(headerBytes+9*one, 1))), -1, 0},
		{
			"synced_length_in_malformed_record",
			join(head, broken(record(0, 1)), ofKind(kindMark, record(headerBytes+one, 2))), headerBytes, 0,
		},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			st := newState(true)
			good, _, err := replay("file", tc.file, 3, st)
			var d *CorruptionError
			if tc.good < 0 {
				if !errors.As(err, &d) || d.File != "file" {
					t.Fatalf("replay = %d, %v; want a CorruptionError", good, err)
				}
				return
			}
			if err != nil || good != tc.good {
				t.Fatalf("%d, %v; want %d", good, err, tc.good)
			}
			if commit := st.shard(shard(1)).Commit; commit != tc.commit {
				t.Errorf("commit %d, want %d", commit, tc.commit)
			}
		})
	}
}

func TestJournalFormat(t *testing.T) {
	header := fileHeader{seq: 11, initialBytes: 120}
	got, err := parseHeader(testutil.Fixture(t, "header", appendHeader(nil, header)))
	testutil.ExpectDecoded(t, header, got, err)

	missing := maps.Clone(payloadBytes)
	for _, want := range sampleRecords() {
		name := fmt.Sprintf("kind-%02d-log-%d", want.kind, want.shard.Kind)
		got, _, err := parseRecord(testutil.Fixture(t, name, appendRecord(nil, want)))
		testutil.ExpectDecoded(t, want, got, err)
		delete(missing, want.kind)
	}
	for k := range missing {
		t.Errorf("kind %d has no fixture", k)
	}
}

// A later release may add kinds of records with up to 512 bytes of payload. Anything longer is damage.
func TestUnknownRecordIsRecognizedUpToThePayloadLimit(t *testing.T) {
	for size, want := range map[int]error{512: ErrVersion, 513: errCorrupt} {
		b := make([]byte, recordHeaderBytes+size)
		b[4], b[5], b[6] = byte(size>>8), byte(size), 99
		rechecksumRecord(b)
		if _, _, err := parseRecord(b); !errors.Is(err, want) {
			t.Errorf("payload of %d bytes: got %v, want %v", size, err, want)
		}
	}
}
