package groupcmd

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestParseScope(t *testing.T) {
	tests := []struct {
		name string
		in   []string
		want kafka.Scope
	}{
		{"none", nil, kafka.Scope{}},
		{"whole", []string{"a"}, kafka.Scope{"a": nil}},
		{"some", []string{"a:0,2"}, kafka.Scope{"a": {0, 2}}},
		{"in_pieces", []string{"a:0", "b", "a:1,0"}, kafka.Scope{"a": {0, 1}, "b": nil}},
		{"whole_after_some", []string{"a:0", "a"}, kafka.Scope{"a": nil}},
		{"some_after_whole", []string{"a", "a:0"}, kafka.Scope{"a": nil}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := parseScope(tt.in)
			if diff := cmp.Diff(got, tt.want); diff != "" || err != nil {
				t.Errorf("%v\n%s", err, diff)
			}
		})
	}
	for _, bad := range []string{"", ":", "a:", "a:-1", "a:1,", "a:2147483648", "a:b", "a:0:1"} {
		if got, err := parseScope([]string{bad}); err == nil || cli.ExitStatusOf(err) != cli.ExitUsage {
			t.Errorf("%q: got %v, %v, want a usage error", bad, got, err)
		}
	}
}

func FuzzParseScope(f *testing.F) {
	for _, seed := range []string{"a", "a:0,1,2", "a: 1", ":", "a:9999999999"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		sc, err := parseScope([]string{text})
		if err != nil {
			return
		}
		for topic, partitions := range sc {
			again := topic
			if partitions != nil {
				again += ":" + cli.JoinCommas(partitions)
			}
			if got, err := parseScope([]string{again}); err != nil || cmp.Diff(got, sc) != "" ||
				slices.Min(append(partitions, 0)) < 0 {
				t.Errorf("%q: got %v, then %v (%v)", text, sc, got, err)
			}
		}
	})
}

func TestParseOffsetFile(t *testing.T) {
	const part = `{"group": "a", "offsets": [{"topic": "t", "partition": 1, "committed_offset": 5, "metadata": "m"}, {"topic": "t", "partition": 2, "committed_offset": -1}]}`
	const other = `{"group": "b", "offsets": [{"topic": "t", "partition": 1, "committed_offset": 6}]}`
	tests := []struct {
		name, text, from string
		offset           int64
	}{
		{"list", "[" + part + "]", "a", 5},
		{"object", " " + part + "\n", "a", 5},
		{"of_another_group", "[" + other + "]", "b", 6},
		{"of_several", "[" + other + "," + part + "]", "a", 5},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			from, got, err := parseOffsetFile([]byte(tt.text), "a")
			if err != nil || from != tt.from || len(got) != 1 || got[kafka.Partition{Topic: "t", Index: 1}].Offset != tt.offset {
				t.Errorf("got %q, %v, %v", from, got, err)
			}
		})
	}
	for name, text := range map[string]string{
		"empty": "", "nothing": "[]", "no_offsets": `[{"group": "a"}]`, "null": "null",
		"only_uncommitted": `[{"group": "a", "offsets": [{"topic": "t", "committed_offset": -1}]}]`,
		"group_absent":     "[" + other + "," + other + "]",
		"twice":            `{"offsets": [{"topic": "t", "committed_offset": 1}, {"topic": "t", "committed_offset": 2}]}`,
		"negative":         `{"offsets": [{"topic": "t", "partition": -1}]}`,
		"no_topic":         `{"offsets": [{"committed_offset": 1}]}`, "more": part + part,
	} {
		if from, got, err := parseOffsetFile([]byte(text), "a"); err == nil {
			t.Errorf("%s: got %q, %v, want an error", name, from, got)
		}
	}
}

func FuzzParseOffsetFile(f *testing.F) {
	f.Add([]byte(`[{"group": "a", "offsets": [{"topic": "t", "partition": 1, "committed_offset": 5, "metadata": "m"}]}]`))
	f.Add([]byte(`{"group": "b", "state": "Empty", "offsets": [{"topic": "t", "committed_offset": -1}], "total_lag": 3}`))
	f.Add([]byte(`[{"offsets": null}, {}]`))
	f.Fuzz(func(t *testing.T, text []byte) {
		from, got, err := parseOffsetFile(text, "a")
		if err != nil {
			return
		}
		if len(got) == 0 || len(got) > len(text) {
			t.Errorf("got %d offsets of %d bytes from %q", len(got), len(text), from)
		}
		for key, c := range got {
			if key.Topic == "" || key.Index < 0 || c.Offset < 0 {
				t.Errorf("got %v at %v", c, key)
			}
		}
	})
}
