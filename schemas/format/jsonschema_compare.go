package format

import (
	"cmp"
	"maps"
	"math/big"
	"slices"
	"strconv"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

type subschema = jsonschema.Schema

// jsonComparison checks that the reader only loosens the writer's constraints. Like Confluent, it does not compare
// the schemas of "if", "then", "else", "contains", "propertyNames" and "patternProperties".
type jsonComparison struct {
	*search[subschema]
	anything, nothing *subschema
	compiled          map[string]measuredPattern
	clock             matchClock
}

func (s *jsonSchema) compare(c *comparison, writer codec) {
	j := jsonComparison{search: newSearch[subschema](c), anything: &subschema{}, nothing: &subschema{Bool: new(false)}}
	j.compiled = map[string]measuredPattern{}
	j.check("", s.root, writer.(*jsonSchema).root)
}

// schema converts a keyword's value, which is absent, a boolean or a schema.
func (c *jsonComparison) schema(v any) *subschema {
	s := cmp.Or(as[*subschema](v), c.anything)
	if allowed, ok := v.(bool); ok && !allowed {
		return c.nothing
	}
	if s.Bool != nil && !*s.Bool {
		return c.nothing
	}
	return s
}

func (c *jsonComparison) reads(r, w *subschema) bool { return c.passes(func() { c.check("", r, w) }) }

// conjuncts returns s and the schemas that apply with it through references and allOf.
func (c *jsonComparison) conjuncts(s *subschema) []*subschema {
	all, seen := []*subschema{s}, map[*subschema]bool{s: true, nil: true}
	for i := 0; i < len(all) && c.spend(1+len(all[i].AllOf)); i++ {
		next := append([]*subschema{all[i].Ref, all[i].RecursiveRef}, all[i].AllOf...)
		if all[i].DynamicRef != nil {
			next = append(next, all[i].DynamicRef.Ref)
		}
		for _, part := range next {
			if !seen[part] {
				all, seen[part] = append(all, part), true
			}
		}
	}
	return all
}

func (c *jsonComparison) check(name string, reader, writer any) {
	c.push(name)
	defer c.pop()
	r, w := c.schema(reader), c.schema(writer)
	if r == c.anything || w == c.nothing || !c.spend(1) {
		return
	}
	// Each part of the reader must follow from some part of the writer. The target of a reference is the most likely
	// one and comes last, so the search starts there, and a failure reports its problems.
	writers := c.conjuncts(w)
	slices.Reverse(writers)
	for _, part := range c.conjuncts(r) {
		// Results are kept for parts, because many references lead to the same pair of targets.
		visit := func(w *subschema) { c.visit(part, w, func() { c.checkPart(part, w) }) }
		implies := func(w *subschema) bool { return c.passes(func() { visit(w) }) }
		if len(writers) == 1 || !slices.ContainsFunc(writers, implies) {
			visit(writers[0])
		}
	}
}

// checkPart compares two schemas without their references and allOf.
func (c *jsonComparison) checkPart(r, w *subschema) {
	if c.schema(w) == c.nothing || !c.spend(1) {
		return
	}
	mayOverlap := len(w.AnyOf) > 1 || w.Types != nil && len(w.Types.ToStrings()) > 1
	if len(r.OneOf) > 0 && len(w.OneOf) == 0 && mayOverlap {
		// oneOf rejects a value that matches two branches. Confluent does not check whether such a value exists.
		c.failf("the reader has oneOf where the writer has anyOf or a list of types")
		return
	}
	written := w.OneOf
	if len(written) == 0 {
		written = w.AnyOf
	}
	if len(written) == 0 {
		c.checkKeywords(r, w)
	} else if !c.passes(func() { c.checkKeywords(r, w) }) {
		for _, branch := range written {
			c.check("", r, branch)
		}
		return
	}
	for _, union := range [][]*subschema{r.AnyOf, r.OneOf} {
		covers := func(branches []*subschema) bool { return c.covers(union, branches) }
		if len(union) > 0 && !covers(w.OneOf) && !covers(w.AnyOf) && !covers(splitTypes(w)) {
			c.failf("the reader's union does not cover the writer's values")
		}
	}
}

// splitTypes returns a list of types as union branches.
func splitTypes(s *subschema) (branches []*subschema) {
	if s.Types == nil || len(s.Types.ToStrings()) < 2 {
		return []*subschema{s}
	}
	for _, name := range s.Types.ToStrings() {
		branch := *s
		branch.Types = new(jsonschema.Types)
		branch.Types.Add(name)
		branches = append(branches, &branch)
	}
	return branches
}

func (c *jsonComparison) covers(readers, writers []*subschema) bool {
	for i, w := range writers {
		reads := func(r *subschema) bool { return c.reads(r, w) }
		// Branches rarely move far, so start at the same position.
		start := min(i, len(readers))
		if !slices.ContainsFunc(readers[start:], reads) && !slices.ContainsFunc(readers[:start], reads) {
			return false
		}
	}
	return len(writers) > 0
}

func allows(s *subschema, name string) bool {
	if s.Types == nil {
		return true
	}
	return slices.Contains(s.Types.ToStrings(), name) || name == "integer" && allows(s, "number")
}

func (c *jsonComparison) rejectIf(stricter bool, keyword string) {
	if stricter {
		c.failf("the reader narrows or changes %q", keyword)
	}
}

func (c *jsonComparison) checkKeywords(r, w *subschema) {
	if c.schema(r) == c.nothing {
		c.failf("the writer allows a value here, but the reader does not")
		return
	}
	for _, name := range []string{"string", "number", "integer", "boolean", "object", "array", "null"} {
		if allows(w, name) && !allows(r, name) {
			c.failf("the writer allows type %s, but the reader does not", name)
			return
		}
	}
	if known := c.values(r); known != nil {
		written, count := c.values(w), len(known)
		maps.Copy(known, written)
		c.rejectIf(written == nil || len(known) > count, "enum")
	}
	if r.Not != nil {
		c.rejectIf(w.Not == nil || !c.reads(w.Not, r.Not), "not")
	}
	c.rejectIf(r.If != nil && w.If == nil, "if")
	if allows(w, "string") {
		c.checkCount("Length", r.MinLength, w.MinLength, r.MaxLength, w.MaxLength)
		if r.Pattern != nil && c.spend(len(r.Pattern.String())/1024) {
			c.rejectIf(w.Pattern == nil || r.Pattern.String() != w.Pattern.String(), "pattern")
		}
	}
	if allows(w, "integer") {
		c.rejectIf(narrows(1, r.Minimum, r.ExclusiveMinimum, w.Minimum, w.ExclusiveMinimum), "minimum")
		c.rejectIf(narrows(-1, r.Maximum, r.ExclusiveMaximum, w.Maximum, w.ExclusiveMaximum), "maximum")
		if r.MultipleOf != nil && r.MultipleOf.Sign() != 0 && c.spend(32) {
			c.rejectIf(w.MultipleOf == nil || !new(big.Rat).Quo(w.MultipleOf, r.MultipleOf).IsInt(), "multipleOf")
		}
	}
	if allows(w, "array") {
		c.checkArray(r, w)
	}
	if allows(w, "object") {
		c.checkObject(r, w)
	}
}

// values returns the set of values that const or enum allows, or nil if s has neither.
func (c *jsonComparison) values(s *subschema) map[string]bool {
	var list []any
	switch {
	case s.Const != nil:
		list = []any{*s.Const}
	case s.Enum != nil:
		list = s.Enum.Values
	default:
		return nil
	}
	set := map[string]bool{}
	for _, v := range list {
		text := appendJSON(nil, v)
		c.spend(1 + len(text)/8)
		set[string(text)] = true
	}
	return set
}

// narrows compares lower limits if sign is 1, and upper limits if it is -1.
func narrows(sign int, r, rExclusive, w, wExclusive *big.Rat) bool {
	implied := func(limit *big.Rat, margin int) bool {
		byInclusive := w != nil && sign*w.Cmp(limit) >= margin
		byExclusive := wExclusive != nil && sign*wExclusive.Cmp(limit) >= 0
		return byInclusive || byExclusive
	}
	if r != nil && !implied(r, 0) {
		return true
	}
	return rExclusive != nil && !implied(rExclusive, 1)
}

func (c *jsonComparison) checkCount(suffix string, rMin, wMin, rMax, wMax *int) {
	if rMin != nil {
		c.rejectIf(*rMin > *cmp.Or(wMin, new(0)), "min"+suffix)
	}
	if rMax != nil {
		c.rejectIf(wMax == nil || *rMax < *wMax, "max"+suffix)
	}
}

// itemAt returns the schema of item i in any draft, and whether it also applies to all later items.
func itemAt(s *subschema, i int) (item any, last bool) {
	prefix, rest := s.PrefixItems, any(cmp.Or(s.Items2020, as[*subschema](s.Items), s.UnevaluatedItems))
	if tuple, ok := s.Items.([]*subschema); ok {
		prefix, rest = tuple, cmp.Or(s.AdditionalItems, rest)
	}
	if i < len(prefix) {
		return prefix[i], false
	}
	return rest, true
}

func (c *jsonComparison) checkArray(r, w *subschema) {
	c.checkCount("Items", r.MinItems, w.MinItems, r.MaxItems, w.MaxItems)
	c.rejectIf(r.UniqueItems && !w.UniqueItems, "uniqueItems")
	if r.Contains != nil && r.DraftVersion >= draft2019 {
		c.rejectIf(w.Contains == nil, "contains")
		one := new(1)
		c.checkCount("Contains", cmp.Or(r.MinContains, one), cmp.Or(w.MinContains, one), r.MaxContains, w.MaxContains)
	}
	for i := 0; c.spend(1); i++ {
		rItem, rLast := itemAt(r, i)
		wItem, wLast := itemAt(w, i)
		if rLast && wLast {
			c.check("items", rItem, wItem)
			return
		}
		c.check(strconv.Itoa(i), rItem, wItem)
	}
}

func otherProperties(s *subschema) any {
	return cmp.Or(s.AdditionalProperties, any(s.UnevaluatedProperties))
}

func (c *jsonComparison) patterns(s *subschema) map[string]*subschema {
	patterns := map[string]*subschema{}
	for p, schema := range s.PatternProperties {
		patterns[p.String()] = schema
	}
	c.spend(len(patterns))
	return patterns
}

// sortedKeys returns the keys of a and b in a fixed order, or none if the comparison should stop.
func sortedKeys[V any](c *jsonComparison, a, b map[string]V) []string {
	if n := len(a) + len(b); n == 0 || !c.spend(n) {
		return nil
	}
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

// property returns the schema that s applies to the named property.
func (c *jsonComparison) property(s *subschema, name string) any {
	if p := s.Properties[name]; p != nil || !c.spend(1) {
		return p
	}
	patterns := c.patterns(s)
	for _, source := range sortedKeys(c, patterns, nil) {
		if c.matches(source, name) {
			return patterns[source]
		}
	}
	return otherProperties(s)
}

// missing returns the names in r that are not in w.
func (c *jsonComparison) missing(r, w []string) []string {
	if len(r) == 0 {
		return nil
	}
	present := map[string]bool{}
	for _, name := range w {
		present[name] = c.spend(1 + len(name)/64)
	}
	isPresent := func(name string) bool { return !c.spend(1+len(name)/64) || present[name] }
	return slices.DeleteFunc(slices.Clone(r), isPresent)
}

func (c *jsonComparison) checkObject(r, w *subschema) {
	c.checkCount("Properties", r.MinProperties, w.MinProperties, r.MaxProperties, w.MaxProperties)
	hasDefault := func(s *subschema) bool { return s.Default != nil }
	for _, name := range c.missing(r.Required, w.Required) {
		// Confluent ignores a required name that has no schema in "properties".
		if p := r.Properties[name]; p != nil && !slices.ContainsFunc(c.conjuncts(p), hasDefault) {
			c.failf("only the reader requires property %q, which has no default", name)
		}
	}
	// A constant usually tells the branches of a union apart. Checking it first ends the trial of a wrong branch
	// before it descends into other definitions.
	var constants, others []string
	for _, name := range sortedKeys(c, r.Properties, w.Properties) {
		if p := r.Properties[name]; p != nil && (p.Const != nil || p.Enum != nil) {
			constants = append(constants, name)
		} else {
			others = append(others, name)
		}
	}
	for _, name := range append(constants, others...) {
		read, written := c.schema(c.property(r, name)), c.schema(c.property(w, name))
		if written != c.anything {
			c.check(name, read, written)
		} else if !c.reads(read, written) {
			c.failf("the reader adds property %q to an open object (additionalProperties is not false)", name)
		}
	}
	c.check("additionalProperties", otherProperties(r), otherProperties(w))
	checkDependencies(c, r.Dependencies, w.Dependencies)
	checkDependencies(c, r.DependentRequired, w.DependentRequired)
	checkDependencies(c, r.DependentSchemas, w.DependentSchemas)
}

// checkDependencies compares maps whose values are lists of required names or schemas.
func checkDependencies[V any](c *jsonComparison, r, w map[string]V) {
	for _, name := range sortedKeys(c, r, nil) {
		c.rejectIf(len(c.missing(as[[]string](r[name]), as[[]string](w[name]))) > 0, "dependencies")
		c.check("dependencies", r[name], w[name])
	}
}
