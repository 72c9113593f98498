package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
)

// The weights of Avro's encoder, in the steps of maxEncodeSteps.
const (
	// encodedBytesPerStep applies to strings and decimals. It allows for the growth of the buffer.
	encodedBytesPerStep = 8
	// namesPerSearchStep applies to the search of a record's fields or a union's branches.
	namesPerSearchStep = 8
	// symbolsPerStep applies to the search of an enum's symbols.
	symbolsPerStep = 64
	// trialSteps covers the error of a branch that a value does not fit.
	trialSteps = 4
)

// misfit is the error for a value that its type does not accept. It is formatted only on demand, because a union
// discards most of them.
type misfit struct {
	path   []string // from the value up to the root
	format string   // continues a sentence that starts with the path
	args   []any
	// isFinal means that the value may be meant for this type, so no other branch of a union may take it instead.
	isFinal bool
}

func misfitf(format string, args ...any) *misfit { return &misfit{format: format, args: args} }

func (m *misfit) Error() string {
	path := slices.Clone(m.path)
	slices.Reverse(path)
	return describePath(path) + " " + fmt.Sprintf(m.format, m.args...)
}

// within adds the name of the enclosing field, key or index to the path of err.
func within(name string, err error) error {
	if m, ok := errors.AsType[*misfit](err); ok {
		m.path = append(m.path, name)
	}
	return err
}

func (s *avroSchema) encode(in *input, _ string) ([]byte, error) {
	e := avroEncoder{schema: s, out: make([]byte, 0, len(in.text)), stepsLeft: in.maxSteps}
	if err := e.value(s.root, in.decoded, 0); err != nil {
		return nil, err
	}
	if s.root.isUnframed() {
		_, lengthBytes := binary.Varint(e.out)
		return e.out[lengthBytes:], nil
	}
	return e.out, nil
}

// avroEncoder converts a value of jsonReader to Avro's binary encoding. It does not use the library for that, which
// takes the first branch of a union that fits, and cannot limit its steps.
type avroEncoder struct {
	schema    *avroSchema
	out       []byte
	stepsLeft int
	// inDefault is set within the default of a field. The specification has other rules for those.
	inDefault bool
}

func (e *avroEncoder) spend(steps int) error {
	if e.stepsLeft -= steps; e.stepsLeft < 0 {
		return errTooManySteps
	}
	return nil
}

// value appends v. Its error is a *misfit, or wraps ErrTooLarge.
func (e *avroEncoder) value(t *avroType, v any, depth int) error {
	if depth > maxRecursion { // a default can contain itself
		return tooLarge(maxRecursion, "levels of nesting")
	}
	if err := e.spend(1 + len(as[string](v))/encodedBytesPerStep); err != nil {
		return err
	}
	switch {
	case t.kind == "union":
		return e.union(t, v, depth)
	case !t.takesKindOf(v):
		return misfitf("must be of the type %s, and cannot be %s", t.label(), describeKind(v))
	case t.kind == "record":
		return e.record(t, as[map[string]any](v), depth)
	case t.kind == "array":
		return e.array(t, as[[]any](v), depth)
	case t.kind == "map":
		return e.entries(t, as[map[string]any](v), depth)
	default:
		return e.scalar(t, v)
	}
}

func (e *avroEncoder) record(t *avroType, given map[string]any, depth int) error {
	// Check the names first. They rule out most records of a union without a visit of the nested values.
	object, err := e.byFieldName(t, given)
	if err != nil {
		return err
	}
	for _, f := range t.fields {
		if v, isGiven := object[f.name]; isGiven {
			err = e.value(f.typ, v, depth+1)
		} else {
			err = e.fillDefault(f, depth+1)
		}
		if err != nil {
			return within(f.keyIn(given), err)
		}
	}
	return nil
}

// keyIn returns the alias by which object sets f, or else the name of f.
func (f avroField) keyIn(object map[string]any) string {
	if _, byName := object[f.name]; !byName {
		for _, alias := range as[[]any](f.attributes["aliases"]) {
			if _, byAlias := object[as[string](alias)]; byAlias {
				return as[string](alias)
			}
		}
	}
	return f.name
}

// byFieldName returns object with the names of fields in place of their aliases. It fails unless each member is a
// field, and each absent field has a default.
func (e *avroEncoder) byFieldName(t *avroType, object map[string]any) (map[string]any, error) {
	if err := e.spend(len(t.fields) / namesPerSearchStep); err != nil {
		return nil, err
	}
	found, missing := t.countFields(object)
	if found < len(object) && !e.inDefault { // Java ignores the other members of a default
		if err := e.spend(len(object)); err != nil {
			return nil, err
		}
		var err error
		if object, err = t.resolveAliases(object); err != nil {
			return nil, err
		}
		_, missing = t.countFields(object)
	}
	switch {
	case missing == nil:
		return object, nil
	case missing.typ.isOptional():
		// The field may have been forgotten, so only a default stands for it.
		return nil, misfitf("lacks the field %q of %s, which has no default: write null, or give the field a default",
			missing.name, t.name)
	default:
		return nil, misfitf("lacks the field %q of %s, which has no default", missing.name, t.name)
	}
}

// countFields returns the number of t's fields in object, and the first absent one without a default.
func (t *avroType) countFields(object map[string]any) (found int, missing *avroField) {
	for i := range t.fields {
		if _, given := object[t.fields[i].name]; given {
			found++
		} else if missing == nil && !t.fields[i].hasDefault() {
			missing = &t.fields[i]
		}
	}
	return found, missing
}

func (t *avroType) resolveAliases(object map[string]any) (map[string]any, error) {
	resolved := make(map[string]any, len(object))
	for _, key := range slices.Sorted(maps.Keys(object)) {
		name, known := t.fieldNames[key]
		if !known {
			return nil, misfitf("has the member %q, but %s has no such field", key, t.name)
		}
		if _, repeated := resolved[name]; repeated {
			return nil, misfitf("sets the field %q twice, by its name or its aliases", name)
		}
		resolved[name] = object[key]
	}
	return resolved, nil
}

func (e *avroEncoder) fillDefault(f avroField, depth int) error {
	wasInDefault := e.inDefault
	e.inDefault = true
	err := e.value(f.typ, f.attributes["default"], depth)
	e.inDefault = wasInDefault
	if m, ok := errors.AsType[*misfit](err); ok && !wasInDefault {
		// The record's names fit, so another record of a union must not get the value because of this flaw.
		return &misfit{format: "must be given, because its default is invalid: %v", args: []any{m}, isFinal: true}
	}
	return err
}

func (e *avroEncoder) array(t *avroType, items []any, depth int) error {
	e.startBlock(len(items))
	for i, item := range items {
		if err := e.value(t.element, item, depth+1); err != nil {
			return within(strconv.Itoa(i), err)
		}
	}
	e.out = append(e.out, 0)
	return nil
}

func (e *avroEncoder) entries(t *avroType, object map[string]any, depth int) error {
	if err := e.spend(len(object)); err != nil {
		return err
	}
	e.startBlock(len(object))
	for _, key := range slices.Sorted(maps.Keys(object)) {
		if err := e.spend(len(key) / encodedBytesPerStep); err != nil {
			return err
		}
		e.out = appendSized(e.out, key)
		if err := e.value(t.element, object[key], depth+1); err != nil {
			return within(key, err)
		}
	}
	e.out = append(e.out, 0)
	return nil
}

func (e *avroEncoder) startBlock(count int) {
	if count > 0 {
		e.out = binary.AppendVarint(e.out, int64(count))
	}
}

func appendSized[T string | []byte](b []byte, data T) []byte {
	return append(binary.AppendVarint(b, int64(len(data))), data...)
}
