package groups

import (
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// testRecord is a record's key and value. A nil value is a tombstone.
type testRecord struct{ key, value []byte }

func buildBatch(tb testing.TB, codec recordbatch.Codec, records ...testRecord) []byte {
	tb.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: codec})
	for _, r := range records {
		b.Append(1, r.key, r.value)
	}
	out, err := b.Build()
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

func offsetRecord(k Key, topic ids.TopicID, p int32, at int64) testRecord {
	return testRecord{
		appendOffsetKey(nil, k, topic, p), appendOffsetValue(nil, &offset{offset: at, leaderEpoch: -1, committedAt: 1}),
	}
}

func TestReplay(t *testing.T) {
	gone := func(r testRecord) testRecord { return testRecord{key: r.key} }
	group := testRecord{appendGroupKey(nil, testKey), appendGroupValue(nil, testGroupRecord())}
	older := testRecord{appendGroupKey(nil, testKey), appendGroupValue(nil, &groupRecord{Generation: 1})}
	other := Key{Tenant: "t", Group: "other"}
	tests := []struct {
		name    string
		records []testRecord
		groups  map[Key]int32            // generation, -1 without a record
		offsets map[Key]map[string]int64 // keyed by "<third byte of topic ID>/<partition>"
		unknown int
		err     errcode.Kind
	}{
		{"nothing", nil, map[Key]int32{}, map[Key]map[string]int64{}, 0, errcode.OK},
		{
			"latest_record_wins",
			[]testRecord{
				older, offsetRecord(testKey, topicA, 0, 1), group, offsetRecord(other, topicB, 1, 2),
				offsetRecord(testKey, topicA, 0, 3),
			},
			map[Key]int32{testKey: 7, other: -1},
			map[Key]map[string]int64{testKey: {"3/0": 3}, other: {"4/1": 2}},
			0, errcode.OK,
		},
		{
			"tombstones",
			[]testRecord{
				group, offsetRecord(testKey, topicA, 0, 1), offsetRecord(other, topicA, 0, 1), gone(group),
				gone(offsetRecord(testKey, topicA, 0, 1)), gone(offsetRecord(other, topicB, 9, 1)),
			},
			map[Key]int32{other: -1},
			map[Key]map[string]int64{other: {"3/0": 1}},
			0, errcode.OK,
		},
		{
			"unknown_versions",
			[]testRecord{
				{[]byte{9, 1}, []byte("x")},
				{[]byte{1, 7}, nil},
				{appendGroupKey(nil, other), []byte{2, 2}},
				group,
				{appendOffsetKey(nil, other, topicA, 0), []byte{3}},
			},
			map[Key]int32{testKey: 7},
			map[Key]map[string]int64{},
			4, errcode.OK,
		},
		{"malformed_key", []testRecord{{[]byte{1, 1}, nil}}, nil, nil, 0, errcode.CorruptBatch},
		{
			"malformed_offset",
			[]testRecord{{appendOffsetKey(nil, testKey, topicA, 0), []byte{1}}},
			nil, nil, 0,
			errcode.CorruptBatch,
		},
		{"malformed_group", []testRecord{{appendGroupKey(nil, testKey), []byte{1}}}, nil, nil, 0, errcode.CorruptBatch},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newReplayer()
			var err error
			if len(tt.records) > 0 {
				err = r.applyBatch(buildBatch(t, recordbatch.CodecNone, tt.records...))
			}
			if err == nil {
				err = r.finish()
			}
			if errcode.Of(err) != tt.err {
				t.Fatalf("got %v, want kind %v", err, tt.err)
			}
			if err != nil {
				return
			}
			groups, offsets := map[Key]int32{}, map[Key]map[string]int64{}
			for _, l := range r.groups {
				if l.record == nil && len(l.offsets) == 0 {
					continue
				}
				groups[l.key] = -1
				if l.record != nil {
					groups[l.key] = l.record.Generation
				}
				for at, o := range l.offsets {
					if offsets[l.key] == nil {
						offsets[l.key] = map[string]int64{}
					}
					offsets[l.key][fmt.Sprintf("%d/%d", r.topics.id(at)[2], at.partition())] = o.offset
				}
			}
			if diff := cmp.Diff(tt.groups, groups); diff != "" {
				t.Errorf("groups: %s", diff)
			}
			if diff := cmp.Diff(tt.offsets, offsets); diff != "" {
				t.Errorf("offsets: %s", diff)
			}
			if r.unknown != tt.unknown {
				t.Errorf("%d unknown records, want %d", r.unknown, tt.unknown)
			}
		})
	}
}

// The coordinator does not write compressed batches, but the format allows them.
func TestReplayOfCompressedBatches(t *testing.T) {
	r := newReplayer()
	for i, codec := range []recordbatch.Codec{recordbatch.CodecZstd, recordbatch.CodecNone, recordbatch.CodecLZ4} {
		if err := r.applyBatch(buildBatch(t, codec, offsetRecord(testKey, topicA, int32(i), int64(i)))); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(r.groups[string(appendGroupID(nil, testKey))].offsets); n != 3 {
		t.Errorf("%d offsets, want 3", n)
	}
}

// replayBatches returns n offset records, spread over the given number of groups, in batches of 1,000.
func replayBatches(tb testing.TB, n, groups int) [][]byte {
	tb.Helper()
	var out [][]byte
	var records []testRecord
	var topics [50]ids.TopicID
	for i := range topics {
		binary.BigEndian.PutUint64(topics[i][:], uint64(i+1)*0x9e3779b97f4a7c15)
	}
	for i := range n {
		k := Key{Tenant: "default", Group: fmt.Sprintf("group-%06d", i%groups)}
		rest := i / groups
		records = append(records, offsetRecord(k, topics[rest%len(topics)], int32(rest/len(topics)), int64(i)))
		if len(records) == 1000 {
			out = append(out, buildBatch(tb, recordbatch.CodecNone, records...))
			records = records[:0]
		}
	}
	return out
}

// BenchmarkReplay measures loading a million offsets, interleaved across a varying number of groups.
func BenchmarkReplay(b *testing.B) {
	const n = 1_000_000
	for _, bb := range []struct {
		name   string
		groups int
	}{{"one_group", 1}, {"groups_1000", 1000}, {"groups_100000", 100_000}} {
		b.Run(bb.name, func(b *testing.B) {
			batches := replayBatches(b, n, bb.groups)
			b.ReportAllocs()
			for b.Loop() {
				r := newReplayer()
				for _, batch := range batches {
					if err := r.applyBatch(batch); err != nil {
						b.Fatal(err)
					}
				}
				if err := r.finish(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/record")
		})
	}
}

// Members continue in the same generation without rejoining.
func TestGroupsAndOffsetsSurviveRestart(t *testing.T) {
	h := newHarness(t)
	r := h.newStableGroup(testKey)
	wantErr(t, receive(t, h.commit(testKey, r.MemberID, r.Generation, 7, 8)).err, nil)
	h.mustCommit(Key{Tenant: "t", Group: "simple"}, 3)
	before, err := h.c.Describe(testKey)
	wantErr(t, err, nil)
	h.restart()
	after, err := h.c.Describe(testKey)
	wantErr(t, err, nil)
	if diff := cmp.Diff(before, after); diff != "" {
		t.Errorf("group changed after restart:\n%s", diff)
	}
	wantErr(t, h.c.Heartbeat(testKey, r.MemberID, "", r.Generation), nil)
	wantErr(t, receive(t, h.commit(testKey, r.MemberID, r.Generation, 9)).err, nil)
	if a, b, c := h.offsetOf(testKey, 0), h.offsetOf(testKey, 1),
		h.offsetOf(Key{Tenant: "t", Group: "simple"}, 0); a != 9 || b != 8 || c != 3 {
		t.Errorf("offsets %d %d %d, want 9 8 3", a, b, c)
	}
	if s := receive(t, h.sync(testKey, &JoinResult{
		MemberID: r.MemberID, Generation: r.Generation,
	})); string(s.Assignment) != "assignment for "+r.MemberID {
		t.Errorf("assignment %q, %v", s.Assignment, s.Err)
	}
}

func TestOnlyHeartbeatsSucceedWhileLoading(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 1)
	log := h.log(testKey)
	log.scanGate = make(chan struct{})
	h.setImage(h.buildImage(2, topicA, topicB))
	_, _, err := h.c.Offset(testKey, topicA, 0)
	wantErr(t, err, ErrLoading)
	wantErr(t, h.c.Heartbeat(testKey, "m", "", 1), nil)
	wantErr(t, h.c.List("t", 0, func(Listing) bool { return true }), ErrLoading)
	wantErr(t, receive(t, h.commit(testKey, "", -1, 2)).err, ErrLoading)
	wantErr(t, receive(t, h.join(testKey, "")).Err, ErrLoading)
	_, err = h.c.Describe(testKey)
	wantErr(t, err, ErrLoading)
	close(log.scanGate)
	h.waitLoaded()
	if got := h.offsetOf(testKey, 0); got != 1 {
		t.Errorf("offset %d, want 1", got)
	}
}

func TestFailedLoadIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.mustCommit(testKey, 1)
		h.mu.Lock()
		h.openErr = errDisk
		h.mu.Unlock()
		h.setImage(h.buildImage(2, topicA, topicB))
		synctest.Wait()
		_, _, err := h.c.Offset(testKey, topicA, 0)
		wantErr(t, err, ErrNotAvailable)
		wantErr(t, h.c.List("t", 0, func(Listing) bool { return true }), ErrNotAvailable)
		h.mu.Lock()
		h.openErr = nil
		h.mu.Unlock()
		time.Sleep(minLoadBackoff)
		synctest.Wait()
		if got := h.offsetOf(testKey, 0); got != 1 {
			t.Errorf("offset %d, want 1", got)
		}
		wantErr(t, h.c.Close(t.Context()), nil)
	})
}
