package format

import "slices"

func (s *avroSchema) compare(c *comparison, writer codec) {
	avroComparison{newSearch[avroType](c)}.check("", s.root, writer.(*avroSchema).root)
}

// avroComparison applies the schema resolution rules of the Avro specification, as Java's SchemaCompatibility does.
// It ignores logical types, so a decimal may change its precision and scale.
type avroComparison struct{ *search[avroType] }

func (c avroComparison) check(name string, r, w *avroType) {
	c.push(name)
	defer c.pop()
	c.visit(r, w, func() { c.checkTypes(r, w) })
}

func (c avroComparison) checkTypes(r, w *avroType) {
	switch {
	case w.kind == "union":
		for _, branch := range w.branches {
			c.check("", r, branch)
		}
	case r.kind == "union":
		c.checkBranches(r, w)
	case !c.matches(r, w):
		c.failf("%s cannot be read as %s", w.label(), r.label())
	case r.element != nil:
		c.check(r.elementKey(), r.element, w.element)
	case r.kind == "record":
		c.checkFields(r, w)
	case r.kind == "enum":
		c.checkSymbols(r, w)
	case r.kind == "fixed" && r.number("size") != w.number("size"):
		c.failf("the fixed sizes differ")
	}
}

// checkBranches passes if any branch of the union r can read w.
func (c avroComparison) checkBranches(r, w *avroType) {
	c.spend(len(r.branches) / 4)
	reads := func(b *avroType) bool { return c.passes(func() { c.check("", b, w) }) }
	// The branch with the writer's full name nearly always decides, and finding it is cheap.
	closest := slices.IndexFunc(r.branches, func(b *avroType) bool { return b.label() == w.label() })
	if closest >= 0 && reads(r.branches[closest]) {
		return
	}
	for i, branch := range r.branches {
		if !c.spend(1) || !c.matches(branch, w) {
			continue
		}
		if reads(branch) {
			return
		}
		if closest < 0 {
			closest = i
		}
	}
	if closest < 0 {
		c.failf("the reader's union lacks %s", w.label())
		return
	}
	c.check("", r.branches[closest], w)
}

// text returns v as a string and counts the cost of reading it.
func (c avroComparison) text(v any) string {
	c.spend(1 + len(as[string](v))/64)
	return as[string](v)
}

func (c avroComparison) matches(r, w *avroType) bool {
	if r.kind != w.kind {
		return slices.Contains([]string{
			"int>long", "int>float", "int>double", "long>float", "long>double", "float>double",
			"string>bytes", "bytes>string",
		}, w.kind+">"+r.kind)
	}
	if shortName(c.text(r.name)) == shortName(w.name) {
		return true
	}
	// Unlike a name, an alias must also match the writer's namespace.
	want := r.relativeAlias(namespaceOf(w.name) + "." + shortName(w.name))
	isWanted := func(alias any) bool { return r.relativeAlias(c.text(alias)) == want }
	return slices.ContainsFunc(as[[]any](r.attributes["aliases"]), isWanted)
}

func (c avroComparison) checkSymbols(r, w *avroType) {
	if is[string](r.attributes["default"]) {
		return
	}
	known := map[string]bool{}
	for _, symbol := range as[[]any](r.attributes["symbols"]) {
		known[c.text(symbol)] = true
	}
	for _, symbol := range as[[]any](w.attributes["symbols"]) {
		if !known[c.text(symbol)] {
			c.failf("the reader's enum lacks %s and has no default", symbol)
		}
	}
}

func (c avroComparison) checkFields(r, w *avroType) {
	c.spend(len(r.fields) + len(w.fields))
	written := map[string]*avroField{}
	for i, f := range w.fields {
		written[f.name] = &w.fields[i]
	}
	for _, f := range r.fields {
		source, ambiguous := written[f.name], false
		for _, alias := range as[[]any](f.attributes["aliases"]) {
			// Java counts an alias that equals the field's own name as a second match.
			other := written[c.text(alias)]
			if other != nil && (other != source || other.name == f.name) {
				source, ambiguous = other, source != nil
			}
		}
		switch {
		case ambiguous:
			c.failf("the name and aliases of the reader's field %q have several matches in the writer", f.name)
		case source != nil:
			c.check(f.name, f.typ, source.typ)
		case !f.hasDefault():
			c.failf("the reader's field %q has no default, and the writer lacks it", f.name)
		}
	}
}
