package format

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"slices"
)

// appendJSON prints a value from readJSON. Keys in leading come first, and the others are sorted.
func appendJSON(b []byte, v any, leading ...string) []byte {
	switch v := v.(type) {
	case nil:
		return append(b, "null"...)
	case string:
		b, _ = jsontext.AppendQuote(b, v) // invalid UTF-8 is replaced
		return b
	case []any:
		b = append(b, '[')
		for _, item := range v {
			b = append(appendJSON(b, item, leading...), ',')
		}
		return closeJSON(b, ']')
	case map[string]any:
		keys := slices.Sorted(maps.Keys(v))
		for _, key := range slices.Backward(leading) {
			if i := slices.Index(keys, key); i > 0 {
				keys = slices.Insert(slices.Delete(keys, i, i+1), 0, key)
			}
		}
		b = append(b, '{')
		for _, key := range keys {
			b = append(appendJSON(b, key), ':')
			b = append(appendJSON(b, v[key], leading...), ',')
		}
		return closeJSON(b, '}')
	default:
		return fmt.Append(b, v)
	}
}

// closeJSON ends an array or object and drops its trailing comma.
func closeJSON(b []byte, bracket byte) []byte {
	return append(bytes.TrimSuffix(b, []byte(",")), bracket)
}

func compactJSON(data []byte) ([]byte, error) {
	var b bytes.Buffer
	err := json.Compact(&b, data)
	return b.Bytes(), err
}

func is[T any](v any) bool {
	_, ok := v.(T)
	return ok
}

// as returns v as a T, or the zero value if it has another type.
func as[T any](v any) T {
	t, _ := v.(T)
	return t
}
