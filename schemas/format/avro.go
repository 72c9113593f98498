package format

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/avro"
)

// avroSchema compares, encodes and decodes with its own type graph, because the library cannot limit the steps of
// those. The library validates the schema and encodes decimals.
type avroSchema struct {
	root *avroType
	// qualifiedBytes is the size of the schema with qualified names, which can be far longer than those in its text.
	qualifiedBytes int
	// decimals caches an *avro.Schema for each *avroType that is a decimal.
	decimals sync.Map
}

type avroType struct {
	kind, name string
	attributes map[string]any
	fields     []avroField
	fieldNames map[string]string // by name or alias; only for encoding
	branches   []*avroType
	element    *avroType // of an array or map
}

type avroField struct {
	name       string
	typ        *avroType
	attributes map[string]any
}

func (f avroField) hasDefault() bool {
	_, ok := f.attributes["default"]
	return ok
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

// maxDecimalPrecision is the library's limit.
const maxDecimalPrecision = 1 << 16

func (t *avroType) isBigDecimal() bool {
	return t.kind == "bytes" && t.attributes["logicalType"] == "big-decimal"
}

// isOptional reports whether t is a union of null and one other type.
func (t *avroType) isOptional() bool {
	return len(t.branches) == 2 && (t.branches[0].kind == "null" || t.branches[1].kind == "null")
}

// isNumberInBytes reports whether t is a decimal of either kind.
func (t *avroType) isNumberInBytes() bool { return t.isDecimal() || t.isBigDecimal() }

// isUnframed reports whether a record with the schema t has no length before its bytes, as in Confluent's serializers.
// One with a logical type keeps its length, or else the decimals that are stored would become other numbers.
func (t *avroType) isUnframed() bool { return t.kind == "bytes" && t.attributes["logicalType"] == nil }

// isDecimal reports whether t is a valid decimal. The specification treats an invalid one as its underlying type.
func (t *avroType) isDecimal() bool {
	if t.attributes["logicalType"] != "decimal" {
		return false
	}
	limit := 0.0
	switch t.kind {
	case "bytes":
		limit = maxDecimalPrecision
	case "fixed":
		limit = min(maxDecimalPrecision, (8*float64(t.number("size"))-1)*math.Log10(2))
	}
	precision, _ := as[json.Number](t.attributes["precision"]).Int64()
	scale, err := as[json.Number](t.attributes["scale"]).Int64()
	if _, present := t.attributes["scale"]; present && err != nil {
		return false
	}
	return precision > 0 && float64(precision) <= limit && scale >= 0 && scale <= precision
}

// relativeAlias returns an alias of t, without its namespace if that is the namespace of t.
func (t *avroType) relativeAlias(alias string) string {
	if namespaceOf(alias) == namespaceOf(t.name) {
		return shortName(alias)
	}
	return alias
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
	// Recent versions of Confluent's registry require ASCII, but subjects with other letters must be able to evolve.
	names := avro.WithLaxNames(avro.JavaNaming)
	if lenient {
		names = avro.WithLaxNames(nil)
	} else if err := r.checkDefaultCost(); err != nil {
		return nil, err
	} else if err := r.checkDefaults(); err != nil {
		return nil, err
	}
	compiled, err := compileAvro(root, names)
	if err != nil {
		return nil, err
	}
	return &Schema{
		typ: Avro, text: plain, normalized: normalized, serialized: plain, inlined: root.canonical(false),
		codec: &avroSchema{root: root, qualifiedBytes: len(compiled.String())},
	}, nil
}

// compileAvro compiles the most complete form of root that the library accepts.
func compileAvro(root *avroType, names avro.SchemaOpt) (s *avro.Schema, err error) {
	for _, repair := range []bool{false, true} {
		form := libraryForm{defined: map[string]bool{}, repair: repair}
		if s, err = avro.Parse(string(appendJSON(nil, form.ofType(root))), names); err == nil {
			return s, nil
		}
	}
	return nil, err
}

// avroResolver builds the type graph and simplifies the schema's JSON. It leaves most validation to the library.
type avroResolver struct {
	qualify   bool
	named     map[string]*avroType
	local     map[string]bool      // names defined by the current source
	pending   map[string]*avroType // names that the current source has used and not yet defined
	fields    []avroField
	enums     []*avroType
	repeats   []*avroType // later definitions of names in the current source
	nameBytes int
	steps     int
	err       error
}

func (r *avroResolver) resolveAll(text string, refs []Source) (root *avroType, printed string, err error) {
	r.named, r.pending = map[string]*avroType{}, map[string]*avroType{}
	var v any
	for _, source := range append(slices.Clone(refs), Source{Text: text}) {
		v, err = readJSON(source.Text, maxRecursion)
		if err != nil && !errors.Is(err, ErrTooLarge) {
			v, err = readJSON(withoutComments(source.Text), maxRecursion)
		}
		if err != nil {
			return nil, "", err
		}
		r.local, r.repeats = map[string]bool{}, nil
		if root, v = r.resolve(v, ""); r.err != nil {
			return nil, "", r.err
		}
		if err := r.checkDefinitions(); err != nil {
			return nil, "", err
		}
	}
	return root, string(appendJSON(nil, v, "name", "type", "namespace", "doc")), nil
}

// checkDefinitions checks that the current source has defined each name that it uses, and in only one way.
func (r *avroResolver) checkDefinitions() error {
	if len(r.pending) > 0 {
		name := slices.Min(slices.Collect(maps.Keys(r.pending)))
		return fmt.Errorf("unknown type %q: define it or add a reference", name)
	}
	// Print each first definition once, because it can be much larger than its repeats.
	first := map[string]string{}
	for _, t := range r.repeats {
		if first[t.name] == "" {
			first[t.name] = r.named[t.name].canonical(true)
		}
		if t.canonical(true) != first[t.name] {
			return fmt.Errorf("the type %q has two different definitions", t.name)
		}
	}
	return nil
}

// stringOrComment also matches an unterminated string or comment, which keeps a scan of the text linear.
var stringOrComment = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"?|//[^\n]*|/\*.*?(?:\*/|$)`)

// withoutComments removes the comments that Java allows in a schema.
func withoutComments(text string) string {
	return stringOrComment.ReplaceAllStringFunc(text, func(match string) string {
		if match[0] == '"' {
			return match
		}
		return " "
	})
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
		name := r.fullName(v, namespace)
		named := cmp.Or(r.named[name], r.named[v], r.pending[name])
		if named == nil {
			// Java allows the definition to follow. define completes this placeholder.
			named = &avroType{name: name}
			r.pending[name] = named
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
			t = r.define(t, namespace)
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

// define names the type t and resolves its fields. It returns the type that the name refers to.
func (r *avroResolver) define(t *avroType, enclosing string) *avroType {
	v := t.attributes
	namespace, ok := v["namespace"].(string)
	if !ok {
		namespace = enclosing
	}
	t.name = r.fullName(as[string](v["name"]), namespace)
	if shortName(t.name) == "" || t.name[0] == '.' {
		r.err = fmt.Errorf("invalid type name %q", t.name)
	}
	if placeholder := r.pending[t.name]; placeholder != nil {
		*placeholder = *t
		t = placeholder
		delete(r.pending, t.name)
	}
	if r.local[t.name] {
		// Java allows a definition to be repeated.
		r.repeats = append(r.repeats, t)
	} else {
		r.named[t.name], r.local[t.name] = t, true
	}
	v["name"], v["namespace"] = shortName(t.name), namespaceOf(t.name)
	if v["namespace"] == enclosing {
		delete(v, "namespace")
	}
	switch t.kind {
	case "enum":
		r.enums = append(r.enums, t)
	case "record", "error":
		r.resolveFields(t)
	}
	return r.named[t.name]
}

func (r *avroResolver) resolveFields(t *avroType) {
	t.kind = "record"
	for _, item := range as[[]any](t.attributes["fields"]) {
		field, ok := item.(map[string]any)
		if !ok {
			r.err = fmt.Errorf("a field of %s is not an object", t.name)
			return
		}
		f := avroField{name: as[string](field["name"]), attributes: field}
		if len(f.name) > maxNameBytes {
			r.err = tooLarge(maxNameBytes, "bytes in a name")
		}
		f.typ, field["type"] = r.resolve(field["type"], namespaceOf(t.name))
		t.fields = append(t.fields, f)
	}
	r.fields = append(r.fields, t.fields...)
	t.fieldNames = make(map[string]string, len(t.fields))
	for _, f := range t.fields {
		t.fieldNames[f.name] = f.name
	}
	for _, f := range t.fields {
		for _, alias := range as[[]any](f.attributes["aliases"]) {
			if name := as[string](alias); t.fieldNames[name] == "" { // a name takes precedence
				t.fieldNames[name] = f.name
			}
		}
	}
}

func shortName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

func namespaceOf(name string) string { return name[:max(0, strings.LastIndexByte(name, '.'))] }

// checkDefaultCost limits the work to validate defaults. That tries union branches and fills missing fields from
// their own defaults, and both can take exponential time.
func (r *avroResolver) checkDefaultCost() error {
	for _, f := range r.fields {
		if v, ok := f.attributes["default"]; ok && !r.countDefault(f.typ, v, 0) {
			return tooLarge(maxSteps, "steps to expand defaults")
		}
	}
	return nil
}

// defaultBytesPerStep is the length of a string or key in a default that counts as one step. It is also the number of
// an enum's symbols that are searched in one step.
const defaultBytesPerStep = 8

// countDefault adds to r.steps the work to expand v as a default of t, trying every branch of a union. It reports
// whether the total is within maxSteps.
func (r *avroResolver) countDefault(t *avroType, v any, depth int) bool {
	object, items := as[map[string]any](v), as[[]any](v)
	r.steps += 1 + depth + len(object) + len(items)
	r.steps += len(as[string](v))/defaultBytesPerStep + len(as[[]any](t.attributes["symbols"]))/defaultBytesPerStep
	for key := range object {
		r.steps += len(key) / defaultBytesPerStep
	}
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

// checkDefaults validates defaults as Java does. Call it only after checkDefaultCost, which also limits its work.
func (r *avroResolver) checkDefaults() error {
	for _, t := range r.enums {
		symbol, ok := t.attributes["default"].(string)
		if ok && !slices.Contains(as[[]any](t.attributes["symbols"]), any(symbol)) {
			return fmt.Errorf("the default of enum %s is not one of its symbols", t.name)
		}
	}
	for _, f := range r.fields {
		if f.hasDefault() && !f.acceptsDefault() {
			return fmt.Errorf("the default of field %q is not a valid %s", f.name, f.typ.label())
		}
	}
	return nil
}

func (f avroField) acceptsDefault() bool {
	v := f.attributes["default"]
	if text, ok := v.(string); ok && (f.typ.kind == "float" || f.typ.kind == "double") {
		// JSON has no literal for NaN or an infinity, so the default of a field may be a number in a string.
		_, err := strconv.ParseFloat(text, 64)
		return err == nil
	}
	return f.hasDefault() && f.typ.accepts(v)
}

// accepts reports whether v is a valid default of t. Java does not check the content or length of a string.
func (t *avroType) accepts(v any) bool {
	rejectsItem := func(item any) bool { return !t.element.accepts(item) }
	object, isObject := v.(map[string]any)
	switch t.kind {
	case "null":
		return v == nil
	case "boolean":
		return is[bool](v)
	case "int", "long":
		n, err := as[json.Number](v).Int64()
		return err == nil && (t.kind == "long" || n == int64(int32(n)))
	case "float", "double":
		return is[json.Number](v)
	case "union":
		return slices.ContainsFunc(t.branches, func(branch *avroType) bool { return branch.accepts(v) })
	case "array":
		return is[[]any](v) && !slices.ContainsFunc(as[[]any](v), rejectsItem)
	case "map":
		return isObject && !slices.ContainsFunc(slices.Collect(maps.Values(object)), rejectsItem)
	case "record":
		return isObject && !slices.ContainsFunc(t.fields, func(f avroField) bool {
			if item, present := object[f.name]; present {
				return !f.typ.accepts(item)
			}
			return !f.acceptsDefault()
		})
	default:
		return is[string](v)
	}
}

// libraryForm builds the self-contained schema that the library compiles. It defines each named type at its first use.
type libraryForm struct {
	defined map[string]bool
	repair  bool // remove the flaws that Java tolerates and the library rejects
}

func (l libraryForm) ofType(t *avroType) any {
	list := []any{}
	if t.kind == "union" {
		for _, branch := range t.branches {
			list = append(list, l.ofType(branch))
		}
		return list
	}
	if t.attributes == nil || l.defined[t.name] {
		return t.label()
	}
	v := maps.Clone(t.attributes)
	if t.name != "" {
		l.defined[t.name] = true
		v["name"], v["namespace"] = t.name, ""
	}
	if t.element != nil {
		v[t.elementKey()] = l.ofType(t.element)
	}
	delete(v, "default") // only schema resolution uses the default of an enum
	if l.repair && v["logicalType"] == "decimal" && !t.isDecimal() {
		delete(v, "logicalType")
	}
	for _, f := range t.fields {
		list = append(list, l.ofField(f))
		v["fields"] = list
	}
	return v
}

func (l libraryForm) ofField(f avroField) any {
	v := maps.Clone(f.attributes)
	v["type"] = l.ofType(f.typ)
	delete(v, "logicalType") // Java ignores it on a field, and so does decode
	delete(v, "default")     // the library is stricter about it than Java; see checkDefaults
	if !l.repair {
		return v
	}
	if order, ok := v["order"].(string); ok {
		v["order"] = strings.ToLower(order)
	}
	// An alias may equal another name or alias. Malformed aliases stay for the library to reject.
	aliases, ok := v["aliases"].([]any)
	if ok && !slices.ContainsFunc(aliases, func(alias any) bool { return !is[string](alias) }) {
		delete(v, "aliases")
	}
	return v
}
