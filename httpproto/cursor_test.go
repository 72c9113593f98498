package httpproto

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

var sampleCursor = cursor{
	cursorPosition{ids.TopicID{1, 15: 2}, topicChecksum(&operation{Namespace: "default", Name: "orders"}), 3, 42},
	"AQAAAAUAAAAAAAAAKAAAAAAAAAAoAQIDBA",
}

func TestStoredCursorIsAccepted(t *testing.T) {
	stored := testutil.Fixture(t, "cursor.txt", []byte(sampleCursor.String()))
	if got, err := parseCursor(string(stored)); err != nil || *got != sampleCursor {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestDamagedCursorIsRejected(t *testing.T) {
	text, negative, quoted, long := sampleCursor.String(), sampleCursor, sampleCursor, sampleCursor
	negative.Offset, quoted.history, long.history = fromLatest, `A"A`, strings.Repeat("A", maxCursorBytes)
	damaged := []string{text + "A", negative.String(), quoted.String(), long.String()}
	for i := range text {
		damaged = append(damaged, text[:i], text[:i]+string(text[i]^1)+text[i+1:])
	}
	for _, text := range damaged {
		if got, err := parseCursor(text); errcode.Of(err) != errcode.InvalidRequest {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
}

func FuzzCursor(f *testing.F) {
	f.Add(sampleCursor.String())
	f.Add(cursor{}.String())
	f.Fuzz(func(t *testing.T, text string) {
		c, err := parseCursor(text)
		checkRejection(t, err)
		if err == nil && (c.String() != text || c.Offset < 0) {
			t.Errorf("%q is %+v", text, c)
		}
	})
}
