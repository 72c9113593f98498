package console

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestPayloadViews(t *testing.T) {
	deep := strings.Repeat("[", 30) + strings.Repeat("]", 30)
	for _, tt := range []struct{ value, view, wantView, wantText string }{
		{`{"a":[1]}`, "", viewJSON, "{\n  \"a\": [\n    1\n  ]\n}"},
		{`{"a":[1]}`, viewText, viewText, `{"a":[1]}`},
		{`{"a":`, viewJSON, viewText, `{"a":`},
		{deep, "", viewJSON, deep},
		{"\x00A", "", viewHex, "00000000  00 41" + strings.Repeat(" ", 45) + "|.A|\n"},
		{"\xffA", viewText, viewText, "\uFFFDA"},
		{"x" + strings.Repeat("é", 40), "", viewText, "x" + strings.Repeat("é", 31)},
	} {
		if got := newPayload([]byte(tt.value), tt.view, 64); got.View != tt.wantView || got.Text != tt.wantText {
			t.Errorf("%q in view %q: got %s %q, want %s %q", tt.value, tt.view, got.View, got.Text, tt.wantView, tt.wantText)
		}
	}
}

func FuzzPayload(f *testing.F) {
	for _, seed := range []string{`{"a\"":"\\","b":[1,null]}`, " [] ", "\xff\x00", "é"} {
		f.Add([]byte(seed), "")
	}
	f.Fuzz(func(t *testing.T, value []byte, view string) {
		const limit = 128
		p := newPayload(value, view, limit)
		var joined strings.Builder
		for _, token := range p.Tokens {
			joined.WriteString(token.Text)
		}
		if !utf8.ValidString(p.Text+p.Summary) || len(p.Text) > 64*limit || p.View == viewJSON && joined.String() != p.Text {
			t.Errorf("%q: %+v", value, p)
		}
	})
}

func FuzzDecodePositions(f *testing.F) {
	f.Add("AQIE")
	f.Add("_____________w")
	f.Fuzz(func(t *testing.T, text string) {
		positions, _ := decodePositions(text)
		for _, p := range positions {
			if p < unknownPosition {
				t.Errorf("%q has the position %d", text, p)
			}
		}
	})
}

func TestOnlyAWholePayloadIsCopiedAndAsStored(t *testing.T) {
	for _, tc := range []struct {
		data, view string
		copyable   bool
		exact      string
	}{
		{"plain", "", true, ""},
		{"a\r\nb", "", true, "a\r\nb"},
		{"\na", "", true, "\na"},
		{"a\x00", viewText, true, "a\x00"},
		{`{"a":1}`, "", true, `{"a":1}`},
		{"\xff", viewText, false, ""},
		{"longer than the limit", "", false, ""},
	} {
		if p := newPayload([]byte(tc.data), tc.view, 10); p.Copyable != tc.copyable || p.Exact != tc.exact {
			t.Errorf("%q: got %t and %q, want %t and %q", tc.data, p.Copyable, p.Exact, tc.copyable, tc.exact)
		}
	}
}
