package groups

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseSubscription(t *testing.T) {
	tests := []struct {
		name string
		in   []byte
		want []string
		ok   bool
	}{
		{"two_topics", subscription("a", "bc"), []string{"a", "bc"}, true},
		{"none", subscription(), nil, true},
		{"no_user_data", []byte{0, 0, 0, 0, 0, 1, 0, 1, 'x'}, []string{"x"}, true},
		{"empty", nil, nil, false},
		{"short", []byte{0, 0, 0, 0, 0}, nil, false},
		{"count_too_large", []byte{0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 1, 'x'}, nil, false},
		{"negative_count", []byte{0, 0, 0xff, 0xff, 0xff, 0xff}, nil, false},
		{"negative_version", []byte{0xff, 0xff, 0, 0, 0, 0}, nil, false},
		{"name_too_long", []byte{0, 0, 0, 0, 0, 1, 0, 9, 'x'}, nil, false},
		{"null_name", []byte{0, 0, 0, 0, 0, 1, 0xff, 0xff}, nil, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			ok := parseSubscription(tt.in, func(name []byte) { got = append(got, string(name)) })
			if ok != tt.ok {
				t.Fatalf("ok is %v", ok)
			}
			if diff := cmp.Diff(tt.want, got); ok && diff != "" {
				t.Error(diff)
			}
		})
	}
}

func FuzzParseSubscription(f *testing.F) {
	f.Add(subscription("a", "bc"))
	f.Fuzz(func(_ *testing.T, b []byte) {
		parseSubscription(b, func([]byte) {})
	})
}
