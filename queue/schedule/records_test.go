package schedule

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// The values are distinct, but not consistent.
var (
	pinnedDefinition = &stored{
		Definition: Definition{
			Name: "name", Timing: Timing{HasAt: true, AtMs: 1_800_000_000_001, EveryMs: 2000, Cron: "cron", TimeZone: "zone"},
			Value:   []byte("value"),
			Headers: []recordbatch.RecordHeader{{Key: []byte("empty"), Value: []byte{}}, {Key: []byte("null")}},
		},
		author: Author{Principal: "principal", User: "user", Access: "access"}, copied: true,
	}
	pinnedProgress = progress{nextMs: 1_800_000_000_003, lastMs: 4, writtenMs: 5, skipped: 6, offset: 7, epoch: 8}
)

func newReplayTable() *Table {
	s := New(Options{
		Stream: func(*metadata.Topic, int32) (Stream, error) { return nil, nil }, //nolint:nilnil // unused
		Image:  func() *metadata.Image { return metadata.NewImage(nil) },
	}, nil)
	t, _ := s.NewTable(new(metadata.Topic))
	return t
}

func TestRecordFormats(t *testing.T) {
	table := newReplayTable()
	for name, r := range map[string]struct{ key, value []byte }{
		"definition": {[]byte("\x40name"), pinnedDefinition.encode(nil)},
		"progress":   {[]byte("\x41name"), pinnedProgress.encode(nil)},
		"mark":       {[]byte("\x42"), appendNumber(nil, 900)},
	} {
		if err := table.Apply(testutil.RecordFixture(t, name, r.key, r.value)); err != nil || !Owns(r.key) {
			t.Fatalf("%s: %v", name, err)
		}
		for _, damaged := range [][]byte{append(r.value, 0), r.value[:len(r.value)-1]} {
			if newReplayTable().Apply(r.key, damaged) == nil {
				t.Errorf("%s: accepted %q", name, damaged)
			}
		}
	}
	s, _ := table.schedules.Get("name")
	testutil.ExpectDecoded(t, []any{pinnedDefinition, pinnedProgress, ids.Offset(900)}, []any{s.def, s.progress, table.laneOf(0).mark}, nil)
}

func TestFormatOfAPause(t *testing.T) {
	want, table := *pinnedDefinition, newReplayTable()
	want.pause = pausedForAuthor
	err := table.Apply(testutil.RecordFixture(t, "definition-paused", []byte("\x40name"), want.encode(nil)))
	s, _ := table.schedules.Get("name")
	testutil.ExpectDecoded(t, &want, s.def, err)
}

func TestFormatsOfAKeyedSchedule(t *testing.T) {
	def, p, table := *pinnedDefinition, pinnedProgress, newReplayTable()
	def.Key, def.pause, p.partition, p.wall = "key", pausedManually, 9, 1_800_000_010
	err := errors.Join(
		table.Apply(testutil.RecordFixture(t, "definition-keyed", []byte("\x40name"), def.encode(nil))),
		table.Apply(testutil.RecordFixture(t, "progress-extended", []byte("\x41name"), p.encode(nil))),
		table.Apply(testutil.RecordFixture(t, "mark-of-a-partition", []byte("\x42"+markName(12)), appendNumber(nil, 900))),
	)
	s, _ := table.schedules.Get("name")
	testutil.ExpectDecoded(t, []any{&def, p, ids.Offset(900)}, []any{s.def, s.progress, table.laneOf(12).mark}, err)
}

func TestInvalidRecordIsRejected(t *testing.T) {
	for _, key := range []string{"", "\x3fa", "\x43a"} {
		if Owns([]byte(key)) {
			t.Errorf("claimed the key %q", key)
		}
	}
	reserved := stored{Definition: Definition{Headers: []recordbatch.RecordHeader{{Key: tickHeader}}}}
	for name, r := range map[string]struct {
		key   string
		value []byte
	}{
		"no name":              {"\x41", pinnedProgress.encode(nil)},
		"a mark with one":      {"\x42\xff", []byte{2}},
		"a padded partition":   {"\x4201", []byte{2}},
		"a negative partition": {"\x42-1", []byte{2}},
		"a huge partition":     {"\x421000000", []byte{2}},
		"a negative time":      {"\x41a", progress{nextMs: -2}.encode(nil)},
		"an unknown flag":      {"\x40a", append([]byte{32}, pinnedDefinition.encode(nil)[1:]...)},
		"an unknown pause":     {"\x40a", (&stored{pause: firstUnknownPause}).encode(nil)},
		"a cut string":         {"\x40a", []byte{0, 0, 0, 4, 'c'}},
		"a reserved header":    {"\x40a", reserved.encode(nil)},
	} {
		if newReplayTable().Apply([]byte(r.key), r.value) == nil {
			t.Errorf("accepted %s", name)
		}
	}
}

func TestPageFormat(t *testing.T) {
	want := &Page{
		Topic: ids.TopicID{1, 15: 2}, Since: Checkpoint{3, 4}, Next: Checkpoint{5, 6}, Complete: true, mark: 7,
		entries: []pageEntry{
			{kind: deletionEntry, name: "deleted"},
			{kind: progressEntry, name: "ticked", progress: pinnedProgress},
			{kind: wholeEntry, name: "name", progress: pinnedProgress, def: &stored{Definition: pinnedDefinition.Definition, copied: true}},
		},
	}
	encoded := want.encodeHeader()
	for _, e := range want.entries {
		encoded = e.encode(encoded)
	}
	got, err := DecodePage(testutil.Fixture(t, "page", encoded))
	testutil.ExpectDecoded(t, want, got, err)
}

func FuzzApply(f *testing.F) {
	f.Add([]byte("\x40name"), pinnedDefinition.encode(nil))
	f.Add([]byte("\x40name"), (&stored{pause: pausedForAuthor}).encode(nil))
	f.Add([]byte("\x41name"), pinnedProgress.encode(nil))
	f.Add([]byte("\x42"), []byte{2})
	f.Add([]byte("\x427"), []byte{2})
	f.Add([]byte("\x40name"), (&stored{Key: "key"}).encode(nil))
	f.Add([]byte("\x41name"), progress{partition: 1, wall: 2}.encode(nil))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		table := newReplayTable()
		if Owns(key) && table.Apply(key, value) == nil {
			if err := table.Apply(key, nil); err != nil || table.schedules.Len() != 0 || table.laneOf(0).mark != ids.NoOffset {
				t.Errorf("tombstone: %v", err)
			}
		}
		if table.Stop(); table.s.opts.Memory.Used() != 0 {
			t.Errorf("leaked %d bytes", table.s.opts.Memory.Used())
		}
	})
}
