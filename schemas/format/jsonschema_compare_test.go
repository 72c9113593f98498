package format

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// expressions returns mutually recursive unions. Each variant has a tag, and arguments of one of the unions.
func expressions(unions int, variants []int, tagFormat string) string {
	var definitions []string
	for u := range unions {
		var branches []string
		for _, v := range variants {
			branches = append(branches, fmt.Sprintf(`{"type":"object","properties":{"type":`+tagFormat+`,
				"args":{"type":"array","items":{"$ref":"#/definitions/u%d"}}}}`, v, (u+v)%unions))
		}
		definitions = append(definitions, fmt.Sprintf(`"u%d":{"oneOf":[%s]}`, u, strings.Join(branches, ",")))
	}
	return `{"$ref":"#/definitions/u0","definitions":{` + strings.Join(definitions, ",") + `}}`
}

func TestRecursiveUnionsGetAVerdict(t *testing.T) {
	var variants []int
	for v := range 31 {
		variants = append(variants, v)
	}
	reversed := slices.Clone(variants)
	slices.Reverse(reversed)
	for _, c := range []struct {
		unions int
		tag    string
	}{{1, `{"const":"v%d"}`}, {8, `{"const":"v%d"}`}, {3, `{"pattern":"v%d"}`}} {
		parse := func(variants []int) *Schema {
			s, err := Parse(JSON, expressions(c.unions, variants, c.tag), nil)
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
		old, extended := parse(variants[:30]), parse(reversed)
		for _, reader := range []*Schema{parse(variants[:30]), extended} {
			if got := reader.CanRead(old); len(got) > 0 {
				t.Errorf("%+v: got %q", c, got)
			}
		}
		if got := old.CanRead(extended); len(got) == 0 || strings.Contains(got[0], "too complex") {
			t.Errorf("%+v: got %q for a removed variant", c, got)
		}
	}
}

func TestFailedBranchWithdrawsResultsThatAssumedIt(t *testing.T) {
	// The trial of a in "first" visits b, which passes only while a is assumed to pass. "second" then needs b.
	schema := func(first, typ string) *Schema {
		return mustParse(t, JSON, `{"properties":{"first":`+first+`,"second":{"$ref":"#/b"}},
			"a":{"properties":{"b":{"$ref":"#/b"},"z":{"type":"`+typ+`"}}},"b":{"properties":{"a":{"$ref":"#/a"}}}}`)
	}
	got := schema(`{"anyOf":[{"$ref":"#/a"},{}]}`, "null").CanRead(schema(`{"$ref":"#/a"}`, "string"))
	if len(got) != 1 || !strings.HasPrefix(got[0], "/second/a/z:") {
		t.Errorf("got %q", got)
	}
}

func TestJSONVerdictsMatchConfluent(t *testing.T) {
	const overlapping = `[{"type":"string"},{"type":"string","maxLength":5}]`
	for _, c := range []struct {
		writer, reader string
		want           bool
	}{
		{`{"anyOf":` + overlapping + `}`, `{"oneOf":` + overlapping + `}`, false},
		{`{"oneOf":` + overlapping + `}`, `{"anyOf":` + overlapping + `}`, true},
		{`{"anyOf":[{"type":"string"}]}`, `{"oneOf":[{"type":"string"},{"type":"null"}]}`, true},
		{`{"type":["string","null"]}`, `{"oneOf":[{"type":"string"},{"type":"null"}]}`, false},
		{`{"required":["a"]}`, `{"required":["b"]}`, true},
		{`{"properties":{"a":{}}}`, `{"properties":{"a":{}},"required":["a"]}`, false},
		{`{"type":"object"}`, `{"type":"object","propertyNames":{"maxLength":1}}`, true},
		{`{"type":"object"}`, `{"type":"object","patternProperties":{"a":{"type":"null"}}}`, true},
		{`{"properties":{"a":{"type":"string"}}}`, `{"patternProperties":{"a":{"type":"null"}}}`, false},
		{`{"type":"array"}`, `{"type":"array","contains":{"const":1}}`, true},
		{inDraft2020 + `"type":"array"}`, inDraft2020 + `"type":"array","contains":{"const":1}}`, false},
		{`{"if":{"const":1},"then":{}}`, `{"if":{"const":2},"then":{"type":"null"}}`, true},
		{`{}`, `{"if":{"const":2},"then":{"type":"null"}}`, false},
	} {
		if got := mustParse(t, JSON, c.reader).CanRead(mustParse(t, JSON, c.writer)); (len(got) == 0) != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
