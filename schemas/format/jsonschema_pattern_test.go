package format

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/dlclark/regexp2/v2"

	"github.com/felixlog/felix/internal/testutil"
)

func jsonString(text string) string { return string(appendJSON(nil, text)) }

// expectValidation checks that both encoders fail with want, or succeed if it is empty.
func expectValidation(t *testing.T, s *Schema, value, want string) {
	t.Helper()
	for _, encode := range []func([]byte, string) ([]byte, error){s.Encode, s.EncodeLimited} {
		if _, err := encode([]byte(value), ""); (err != nil) != (want != "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.100s for %.100s: got %v, want %q", value, s.Text(), err, want)
		}
	}
}

func TestPatternsFollowECMA262(t *testing.T) {
	for _, c := range []struct{ pattern, matching, other string }{
		{`^(?!\.)(?!.*\.\.)([A-Za-z0-9_'+\-\.]*)[A-Za-z0-9_+-]@([A-Za-z0-9][A-Za-z0-9\-]*\.)+[A-Za-z]{2,}$`, "a.b@c.de", "a..b@c.de"},
		{`(?<!x)y`, "ay", "xy"},
		{`^(\w)\1$`, "aa", "ab"},
		{`^\u00e9\u{1F600}$`, "é😀", "e😀"},
		{`^a{1001}$`, strings.Repeat("a", 1001), "a"},
		{`^(?=\d)\d+$`, "12", "12\n"},
		{`^(?=.)\d$`, "1", "١"},
		{`^\(?-?\d\s.$`, "1\u00a0a", "1 \r"},
		{`^\S+$`, "ab", "a\u00a0b"},
		{`^\s$`, "\v", "a"},
		{`^.+$`, "a\u00a0", "a\rb"},
		{`^[^]*[a]$`, "\na", "b"},
		{`^[\s-a]+$`, "\u3000-a\ufeff", "b"},
		{`^[^\S-a]+$`, "\u2009\v", "-"},
		{`^[.]\.\\.$`, `..\a`, `a.\a`},
		{`^\\s\[.\]$`, `\s[a]`, "\\s[\u2028]"},
		// These are not valid with the Unicode flag of ECMA-262.
		{`^(?!\_)[\p{L}\_]+$`, "é_", "p{L}"},
		{`(?i)^(?!b)[a-z]$`, "A", "B"},
		{`^[[:alpha:]]\r$`, "a\r", "1\r"},
		{`^[[:alpha:].]$`, ".", "1"},
		{`(?s)^a.$`, "a\r", "b\r"},
		{`^\Q.\E$`, ".", "a"},
	} {
		pattern, matching, other := jsonString(c.pattern), jsonString(c.matching), jsonString(c.other)
		s := mustParse(t, JSON, `{"pattern":`+pattern+`}`)
		expectValidation(t, s, matching, "")
		expectValidation(t, s, other, "does not match pattern")
		names := mustParse(t, JSON, `{"patternProperties":{`+pattern+`:{}},"additionalProperties":false}`)
		expectValidation(t, names, `{`+matching+`:1}`, "")
		expectValidation(t, names, `{`+other+`:1}`, "not allowed")
	}
}

func TestLineBreaksAndSpacesCauseNoBacktracking(t *testing.T) {
	s, word := mustParse(t, JSON, `{"pattern":"^(\\w+\\s?)*$|^.+[.]$"}`), strings.Repeat("a", 100)
	expectValidation(t, s, jsonString(word+"\u00a0b."), "")
	expectValidation(t, s, jsonString(word+"\rb."), "does not match pattern")
}

func TestLinearEngineAgreesOnEveryCharacter(t *testing.T) {
	for _, source := range []string{`.`, `\s`, `\S`, `[\s]`, `[\S]`, `[^\s]`, `[^\S]`} {
		p := newPattern(source)
		want := regexp2.MustCompile(source, regexp2.ECMAScript|regexp2.Unicode)
		for r := range rune(0x10010) {
			if matches, _ := want.MatchString(string(r)); p.linear().MatchString(string(r)) != matches {
				t.Errorf("%s for %U: want %t", source, r, matches)
			}
		}
	}
}

func TestInvalidPatternRejectsTheValuesThatNeedIt(t *testing.T) {
	for _, text := range []string{`{"pattern":"("}`, `{"not":{"type":"string","pattern":"("}}`} {
		s := mustParse(t, JSON, text)
		expectValidation(t, s, `"a"`, "pattern `(` cannot be evaluated")
		expectValidation(t, s, `1`, "")
	}
}

func TestFormatRegexIsChecked(t *testing.T) {
	s := mustParse(t, JSON, `{"format":"regex"}`)
	expectValidation(t, s, `"(?=a)"`, "")
	expectValidation(t, s, `"(?=a"`, "not valid regex")
}

func TestBacktrackingEndsWithAnError(t *testing.T) {
	testutil.Slow(t)
	s := mustParse(t, JSON, `{"not":{"pattern":"^(?=a)(a|aa?)+\\1$"}}`)
	expectValidation(t, s, `"`+strings.Repeat("a", 100)+`!"`, "takes too long to match")
}

func TestMatchesOfOneValueShareTheirTime(t *testing.T) {
	p, clock := newPattern(`(?=a)`), matchClock{spent: maxBacktrackingTime + 1}
	if _, err := p.match("a", &clock); !errors.Is(err, errPatternTooSlow) {
		t.Errorf("got %v", err)
	}
}

func TestComparisonEvaluatesALookahead(t *testing.T) {
	reader := mustParse(t, JSON, `{"patternProperties":{"^(?!b)":{}},"additionalProperties":false}`)
	for name, readable := range map[string]bool{"a": true, "b": false} {
		if problems := reader.CanRead(mustParse(t, JSON, closed(`"`+name+`":{}`))); (len(problems) == 0) != readable {
			t.Errorf("%s: got %q", name, problems)
		}
	}
}

func FuzzPattern(f *testing.F) {
	f.Add(`^(?!\.)(\w)\1[^]$`, "aa\r")
	f.Fuzz(func(_ *testing.T, source, text string) { _, _ = newPattern(source).match(text, new(matchClock)) })
}
