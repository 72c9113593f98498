package console

import (
	"slices"
	"strings"
	"testing"
)

func TestTailMarksWhatItMissedBetweenTwoPolls(t *testing.T) {
	online, offline := shardState{Start: 10, End: 20}, shardState{Err: errNoLeader}
	for name, tc := range map[string]struct {
		next  []int64
		shard shardState
		want  int64
		gap   string
	}{
		"new tail":                {nil, online, 20, ""},
		"new tail, offline":       {nil, offline, unknownPosition, ""},
		"continued":               {[]int64{15}, online, 15, ""},
		"offline meanwhile":       {[]int64{15}, offline, 15, ""},
		"offline from the start":  {[]int64{unknownPosition}, online, 20, "partition 0 could not be read"},
		"trimmed":                 {[]int64{3}, online, 10, "7 deleted records"},
		"restored":                {[]int64{21}, online, 10, "has gone back"},
		"added":                   {[]int64{}, shardState{End: 5}, 0, ""},
		"added, without a leader": {[]int64{}, offline, 0, ""},
	} {
		cursors, gaps := (&tailer{next: tc.next}).cursors([]shardState{tc.shard})
		gap := strings.Join(gaps, "")
		if cursors[0].position != tc.want || !strings.Contains(gap, tc.gap) || (gap == "") != (tc.gap == "") {
			t.Errorf("%s: got position %d and %q, want %d and %q", name, cursors[0].position, gap, tc.want, tc.gap)
		}
	}
}

func TestTailReadsALimitedNumberOfOffsets(t *testing.T) {
	for _, shards := range []int{1, 3, 7, maxMergedShards} {
		newScanner := func() *scanner {
			s := &scanner{}
			for i := range shards {
				s.cursors = append(s.cursors, &cursor{shard: &shardState{End: int64(1000 + i)}})
			}
			return s
		}
		sampled, latest := newScanner(), newScanner()
		(&tailer{turn: 5}).sample(sampled)
		keepLatest(latest, tailBurst)
		if n := sampled.totalRemaining(); n < tailRecords-2 || n > tailRecords || latest.totalRemaining() != tailBurst {
			t.Errorf("%d shards: a sample has %d offsets, and a reload %d", shards, n, latest.totalRemaining())
		}
	}
}

func FuzzParseTailPosition(f *testing.F) {
	for _, text := range []string{"", "all.", "all_id.5.-1.0", "2.17", "all.-2", "memory"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		id, next, err := parseTailPosition(text, "")
		if err != nil || next == nil {
			return
		}
		position := (&tailer{request: sampleRequest("shard="), topicID: id, next: next}).position()
		if _, again, err := parseTailPosition(position, ""); err != nil || !slices.Equal(again, next) {
			t.Errorf("%v became %v, %v", next, again, err)
		}
	})
}
