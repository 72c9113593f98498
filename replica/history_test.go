package replica

import (
	"slices"
	"testing"
)

func FuzzParseHistory(f *testing.F) {
	f.Add(encodeHistory(nil))
	f.Add(encodeHistory([]mark{{epoch: 3, start: 7, offset: 9, sum: 1}, {offset: -1}}))
	f.Fuzz(func(t *testing.T, token string) {
		marks, err := parseHistory(token)
		if again, _ := parseHistory(encodeHistory(marks)); err == nil && !slices.Equal(again, marks) {
			t.Errorf("%q decoded to %v, and then to %v", token, marks, again)
		}
	})
}
