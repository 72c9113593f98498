package pattern

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

func self(s string) string { return s }

func TestMatchCoversTheWholeString(t *testing.T) {
	names := []string{"a", "abc", "ab", "ba", "xyz", "", "a\n", "q)"}
	got, err := Filter(t.Context(), `(?m)a|ab|x[a-z]{1,249}|\Qq)`, names, self)
	if err != nil || !slices.Equal(got, []string{"a", "ab", "xyz", "q)"}) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestInvalidAndCostlyExpressionsAreRejected(t *testing.T) {
	for _, expr := range []string{
		"a)|(b", strings.Repeat("a", maxBytes+1), "(?:" + strings.Repeat("a", 3000) + "){1000}",
		strings.Repeat("(.{30}){30,}", 100), strings.Repeat("(a?)", 900), "(?i)" + strings.Repeat(`[B-\x{1E942}]`, 300),
	} {
		if _, err := Filter(t.Context(), expr, nil, self); errcode.Of(err) != errcode.InvalidRegularExpression {
			t.Errorf("%.20s: got %v", expr, err)
		}
	}
}

func TestSlowMatchStops(t *testing.T) {
	testutil.SlowWithRace(t)
	expr := ".*" + strings.Repeat("(?:.?){1000}", 5) + "z"
	names := []string{strings.Repeat("a", 1<<20)} // minutes of work
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Filter(ctx, expr, names, self); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled: got %v", err)
	}
	if _, err := Filter(t.Context(), expr, names, self); !errors.Is(err, errTooSlow) {
		t.Errorf("got %v", err)
	}
}
