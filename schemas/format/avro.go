package format

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/avro"
)

// avroSchema validates and encodes with the library. It compares and decodes with its own type graph, because the
// library cannot limit the steps of either.
type avroSchema struct {
	root     *avroType
	compiled *avro.Schema
}

type avroType struct {
	kind, name string
	attributes map[string]any
	fields     []avroField
	branches   []*avroType
	element    *avroType // of an array or map
}

type avroField struct {
	name       string
	typ        *avroType
	attributes map[string]any
}

func (t *avroType) label() string { return cmp.Or(t.name, t.kind) }

func (t *avroType) number(key string) int {
	n, _ := strconv.Atoi(cmp.Or(string(as[json.Number](t.attributes[key])), as[string](t.attributes[key])))
	return n
}

func (t *avroType) elementKey() string {
	if t.kind == "map" {
		return "values"
	}
	return "items"
}

func (t *avroType) isDecimal() bool {
	return t.attributes["logicalType"] == "decimal" && (t.kind == "bytes" || t.kind == "fixed")
}

func parseAvro(text string, refs []Source, lenient bool) (*Schema, error) {
	_, plain, err := (&avroResolver{}).resolveAll(text, refs)
	if err != nil {
		return nil, err
	}
	r := avroResolver{qualify: true}
	root, normalized, err := r.resolveAll(text, refs)
	if err != nil {
		return nil, err
	}
	names := avro.WithLaxNames(avro.JavaNaming)
	if lenient {
		names = avro.WithLaxNames(nil)
	}
	s := &avroSchema{root: root}
	compile := func(defaults bool) (*avro.Schema, error) {
		return avro.Parse(string(appendJSON(nil, root.inline(map[string]bool{}, defaults))), names)
	}
	if err = r.checkDefaultCost(); err == nil {
		s.compiled, err = compile(true)
	}
	if err != nil && lenient {
		s.compiled, err = compile(false)
	}
	return &Schema{typ: Avro, text: plain, normalized: normalized, serialized: plain, codec: s}, err
}

// avroResolver builds the type graph and simplifies the schema's JSON. It leaves most validation to the library.
type avroResolver struct {
	qualify   bool
	named     map[string]*avroType
	local     map[string]bool // names defined by the current source
	fields    []avroField
	nameBytes int
	steps     int
	err       error
}

func (r *avroResolver) resolveAll(text string, refs []Source) (root *avroType, printed string, err error) {
	r.named = map[string]*avroType{}
	var v any
	for _, source := range append(slices.Clone(refs), Source{Text: text}) {
		if v, err = readJSON(source.Text, maxRecursion); err != nil {
			return nil, "", err
		}
		r.local = map[string]bool{}
		if root, v = r.resolve(v, ""); r.err != nil {
			return nil, "", r.err
		}
	}
	return root, string(appendJSON(nil, v, "name", "type", "namespace", "doc")), nil
}

func (r *avroResolver) fullName(name, namespace string) string {
	if !strings.Contains(name, ".") {
		name = namespace + "." + name
	}
	r.nameBytes += len(name)
	if len(name) > maxNameBytes {
		r.err = tooLarge(maxNameBytes, "bytes in a name")
	} else if r.nameBytes > 2*MaxBytes {
		r.err = tooLarge(2*MaxBytes, "bytes of qualified names")
	}
	return strings.TrimPrefix(name, ".")
}

// resolve returns the type that v describes and the simplified v. It may modify v.
func (r *avroResolver) resolve(v any, namespace string) (*avroType, any) {
	t := &avroType{}
	if r.err != nil {
		return t, v
	}
	switch v := v.(type) {
	case string:
		if slices.Contains([]string{"null", "boolean", "int", "long", "float", "double", "bytes", "string"}, v) {
			t.kind = v
			return t, v
		}
		named := cmp.Or(r.named[r.fullName(v, namespace)], r.named[v])
		if named == nil {
			r.err = fmt.Errorf("unknown type %q: define it first or add a reference", v)
			return t, v
		}
		if r.qualify && strings.Contains(named.name, ".") {
			v = named.name
		}
		return named, v
	case []any:
		t.kind, t.branches = "union", make([]*avroType, len(v))
		for i := range v {
			t.branches[i], v[i] = r.resolve(v[i], namespace)
		}
	case map[string]any:
		t.kind, t.attributes = as[string](v["type"]), v
		switch t.kind {
		case "record", "error", "enum", "fixed":
			r.define(t, namespace)
		case "array", "map":
			t.element, v[t.elementKey()] = r.resolve(v[t.elementKey()], namespace)
		case "":
			r.err = errors.New(`the "type" of a schema must be a type name`)
		default:
			t, v["type"] = r.resolve(t.kind, namespace)
			if len(v) == 1 {
				return t, v["type"]
			}
			if t.name == "" {
				t.attributes = v
			}
		}
	default:
		r.err = errors.New("a type must be a name, an object or an array")
	}
	return t, v
}

func (r *avroResolver) define(t *avroType, enclosing string) {
	v := t.attributes
	namespace, ok := v["namespace"].(string)
	if !ok {
		namespace = enclosing
	}
	t.name = r.fullName(as[string](v["name"]), namespace)
	if shortName(t.name) == "" || t.name[0] == '.' || r.local[t.name] {
		r.err = fmt.Errorf("invalid or duplicate type name %q", t.name)
	}
	r.named[t.name], r.local[t.name] = t, true
	namespace = t.name[:max(0, strings.LastIndexByte(t.name, '.'))]
	v["name"], v["namespace"] = shortName(t.name), namespace
	if namespace == enclosing {
		delete(v, "namespace")
	}
	if t.kind == "enum" || t.kind == "fixed" {
		return
	}
	t.kind = "record"
	for _, item := range as[[]any](v["fields"]) {
		field, ok := item.(map[string]any)
		if !ok {
			r.err = fmt.Errorf("a field of %s is not an object", t.name)
			return
		}
		f := avroField{name: as[string](field["name"]), attributes: field}
		if len(f.name) > maxNameBytes {
			r.err = tooLarge(maxNameBytes, "bytes in a name")
		}
		f.typ, field["type"] = r.resolve(field["type"], namespace)
		t.fields = append(t.fields, f)
	}
	r.fields = append(r.fields, t.fields...)
}

func shortName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// checkDefaultCost limits the library's work on defaults. It tries union branches and fills missing fields from
// their own defaults, and both can take exponential time.
func (r *avroResolver) checkDefaultCost() error {
	for _, f := range r.fields {
		if v, ok := f.attributes["default"]; ok && !r.countDefault(f.typ, v, 0) {
			return tooLarge(maxSteps, "steps to expand defaults")
		}
	}
	return nil
}

func (r *avroResolver) countDefault(t *avroType, v any, depth int) bool {
	object, items := as[map[string]any](v), as[[]any](v)
	r.steps += 1 + depth + len(as[string](v))/8 + len(object) + len(items) + len(as[[]any](t.attributes["symbols"]))/8
	ok := r.steps <= maxSteps
	for _, branch := range t.branches {
		ok = ok && r.countDefault(branch, v, depth+1)
	}
	if t.element != nil {
		for _, item := range slices.AppendSeq(slices.Clip(items), maps.Values(object)) {
			ok = ok && r.countDefault(t.element, item, depth+1)
		}
	}
	if object != nil {
		for _, f := range t.fields {
			item, present := object[f.name]
			if !present {
				item = f.attributes["default"]
			}
			ok = ok && r.countDefault(f.typ, item, depth+1)
		}
	}
	return ok
}

// inline returns a self-contained schema that defines each named type at its first use.
func (t *avroType) inline(defined map[string]bool, defaults bool) any {
	list := []any{}
	if t.kind == "union" {
		for _, branch := range t.branches {
			list = append(list, branch.inline(defined, defaults))
		}
		return list
	}
	if t.attributes == nil || defined[t.name] {
		return t.label()
	}
	v := maps.Clone(t.attributes)
	if t.name != "" {
		defined[t.name] = true
		v["name"], v["namespace"] = t.name, ""
	}
	if t.element != nil {
		v[t.elementKey()] = t.element.inline(defined, defaults)
	}
	if !defaults {
		delete(v, "default")
	}
	for _, f := range t.fields {
		field := maps.Clone(f.attributes)
		field["type"] = f.typ.inline(defined, defaults)
		delete(field, "logicalType") // Java ignores it on a field, and so does decode
		if !defaults {
			delete(field, "default")
		}
		list = append(list, field)
		v["fields"] = list
	}
	return v
}

func (s *avroSchema) compare(c *comparison, writer codec) {
	avroComparison{c, map[[2]*avroType]bool{}}.check("", s.root, writer.(*avroSchema).root)
}

// avroComparison applies the schema resolution rules of the Avro specification.
type avroComparison struct {
	*comparison
	seen map[[2]*avroType]bool
}

func (c avroComparison) check(name string, r, w *avroType) {
	c.push(name)
	defer c.pop()
	if !c.spend(2) || c.seen[[2]*avroType{r, w}] {
		return
	}
	c.seen[[2]*avroType{r, w}] = true
	switch {
	case w.kind == "union":
		for _, branch := range w.branches {
			c.check("", r, branch)
		}
	case r.kind == "union":
		c.spend(len(r.branches) / 4)
		i := slices.IndexFunc(r.branches, func(b *avroType) bool { return b.label() == w.label() })
		if i < 0 {
			i = slices.IndexFunc(r.branches, func(b *avroType) bool { return c.matches(b, w) })
		}
		if i < 0 {
			c.failf("the reader's union lacks %s", w.label())
			return
		}
		c.check("", r.branches[i], w)
	case !c.matches(r, w):
		c.failf("%s cannot be read as %s", w.label(), r.label())
	case r.element != nil:
		c.check(r.elementKey(), r.element, w.element)
	case r.kind == "record":
		c.checkFields(r, w)
	case r.kind == "enum" && r.attributes["default"] == nil:
		known := map[string]bool{}
		for _, symbol := range as[[]any](r.attributes["symbols"]) {
			known[c.text(symbol)] = true
		}
		for _, symbol := range as[[]any](w.attributes["symbols"]) {
			if !known[c.text(symbol)] {
				c.failf("the reader's enum lacks %s and has no default", symbol)
			}
		}
	case r.kind == "fixed" && r.number("size") != w.number("size"):
		c.failf("the fixed sizes differ")
	case r.isDecimal() && w.isDecimal():
		if r.number("scale") != w.number("scale") || r.number("precision") < w.number("precision") {
			c.failf("the reader's decimal has another scale or less precision")
		}
	}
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
	want := shortName(w.name)
	isWanted := func(name any) bool { return shortName(c.text(name)) == want }
	return isWanted(r.name) || slices.ContainsFunc(as[[]any](r.attributes["aliases"]), isWanted)
}

func (c avroComparison) checkFields(r, w *avroType) {
	c.spend(len(r.fields) + len(w.fields))
	written := map[string]*avroType{}
	for _, f := range w.fields {
		written[f.name] = f.typ
	}
	for _, f := range r.fields {
		t := written[f.name]
		for _, alias := range as[[]any](f.attributes["aliases"]) {
			t = cmp.Or(t, written[c.text(alias)])
		}
		if t != nil {
			c.check(f.name, f.typ, t)
		} else if _, ok := f.attributes["default"]; !ok {
			c.failf("the reader's field %q has no default, and the writer lacks it", f.name)
		}
	}
}
