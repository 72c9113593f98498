package format

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/avro"
)

// appendValue appends the binary encoding of a value from DecodeJSON, in which each union names its branch. path names
// the value in errors.
//
// It gives only scalars to the library. If the library cannot encode a value with the named branch of a union, it tries
// the others. That can take exponential time, and a record whose fields all have defaults accepts any object, so the
// defaults would replace the value without an error.
func (s *avroSchema) appendValue(b []byte, t *avroType, v any, path []string) (_ []byte, err error) {
	object, items := as[map[string]any](v), as[[]any](v)
	switch t.kind {
	case "union":
		for i, branch := range t.branches {
			if value, selected := object[branch.label()]; selected || v == nil && branch.kind == "null" {
				return s.appendValue(binary.AppendVarint(b, int64(i)), branch, value, path)
			}
		}
		return nil, errMalformed
	case "string":
		if text, ok := v.(string); ok && t.attributes == nil { // the commonest scalar; a logical type may have rules
			return append(binary.AppendVarint(b, int64(len(text))), text...), nil
		}
	case "record":
		for _, f := range t.fields {
			if b, err = s.appendValue(b, f.typ, object[f.name], append(path, f.name)); err != nil {
				return nil, err
			}
		}
		return b, nil
	case "array", "map":
		if n := len(items) + len(object); n > 0 {
			b = binary.AppendVarint(b, int64(n))
		}
		for i, item := range items {
			if b, err = s.appendValue(b, t.element, item, append(path, strconv.Itoa(i))); err != nil {
				return nil, err
			}
		}
		for _, key := range slices.Sorted(maps.Keys(object)) {
			b = append(binary.AppendVarint(b, int64(len(key))), key...)
			if b, err = s.appendValue(b, t.element, object[key], append(path, key)); err != nil {
				return nil, err
			}
		}
		return append(b, 0), nil
	}
	switch b, err = s.appendScalar(b, t, v); {
	case err == nil:
		return b, nil
	case t.isDecimal(): // the library's error has the value as a fraction
		return nil, fmt.Errorf("%s has too many digits: its type allows %d before the decimal point, and %d after it",
			describePath(path), t.number("precision")-t.number("scale"), t.number("scale"))
	default:
		return nil, fmt.Errorf("%s: %w", describePath(path), err)
	}
}

// appendScalar encodes a value whose type contains no other. It compiles each such type at its first use.
func (s *avroSchema) appendScalar(b []byte, t *avroType, v any) (_ []byte, err error) {
	var key any = t
	if t.attributes == nil {
		key = t.kind // every use of a primitive type has an avroType of its own
	}
	compiled, ok := s.scalars.Load(key)
	if !ok {
		if compiled, err = compileAvro(t, false, avro.WithLaxNames(nil)); err != nil {
			return nil, err
		}
		s.scalars.Store(key, compiled)
	}
	return as[*avro.Schema](compiled).AppendEncode(b, v)
}
