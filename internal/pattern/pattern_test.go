package pattern

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestMatchCoversTheWholeString(t *testing.T) {
	match, err := Compile(`a|ab|x[a-z]{1,249}`)
	if err != nil {
		t.Fatal(err)
	}
	for s, want := range map[string]bool{"a": true, "ab": true, "xyz": true, "abc": false, "ba": false, "": false} {
		if match(s) != want {
			t.Errorf("%q: got %t", s, !want)
		}
	}
}

func TestInvalidAndCostlyExpressionsAreRejected(t *testing.T) {
	for _, expr := range []string{
		"a)|(b", strings.Repeat("a", maxBytes+1), "(?:" + strings.Repeat("a", 3000) + "){1000}",
		strings.Repeat("(.{30}){30,}", 100),
	} {
		if _, err := Compile(expr); errcode.Of(err) != errcode.InvalidRegularExpression {
			t.Errorf("%.20s: got %v", expr, err)
		}
	}
}
