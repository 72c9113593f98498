package recordfilter

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
)

// Part is the key or the value of a record.
type Part struct {
	// Data is the stored bytes, or their JSON form if they have a schema. It is nil for a null key or value.
	Data []byte
	// Err is set if the part has a schema, and cannot be decoded.
	Err error

	parsed, isJSON, isEnvelope bool
	root                       gjson.Result
}

// Record is the input of a filter. It caches what it parses, so it is not safe for concurrent use.
type Record struct {
	Key, Value Part
	// Header returns the value of the last header with the given name, or nil.
	Header func(name string) []byte
	// Failure is the latest error of a job, or empty.
	Failure string
}

// Field names a part of a record, or something inside it.
type Field struct {
	root string   // "key", "value", "header" or "error"
	path []string // names and array indexes; exactly one name for a header
}

// Value is the content of a field. The zero value is null, which also stands for a missing field.
type Value struct{ result gjson.Result }

// IsNull reports whether the field is null or missing.
func (v Value) IsNull() bool { return v.result.Type == gjson.Null }

// Text returns a string without its quotes, and anything else as JSON.
func (v Value) Text() string {
	if v.result.Type == gjson.String {
		return v.result.Str
	}
	return v.result.Raw
}

func textValue(data []byte) Value {
	if data == nil {
		return Value{}
	}
	return Value{gjson.Result{Type: gjson.String, Str: string(data)}}
}

var (
	errKeyNotJSON   = errors.New("the key is not JSON")
	errValueNotJSON = errors.New("the value is not JSON")
)

// Get returns the content of f. It fails if f is in a part that cannot be decoded, or inside one that is not JSON.
func (r *Record) Get(f Field) (Value, error) {
	switch {
	case f.root == rootHeader:
		return textValue(r.Header(f.path[0])), nil
	case f.root == rootError && r.Failure == "":
		return Value{}, nil
	case f.root == rootError:
		return Value{gjson.Result{Type: gjson.String, Str: r.Failure}}, nil
	}
	part, notJSON := &r.Value, errValueNotJSON
	if f.root == rootKey {
		part, notJSON = &r.Key, errKeyNotJSON
	}
	if part.Err != nil || part.Data == nil {
		return Value{}, part.Err
	}
	if !part.parsed {
		// Unlike the library's check, this one limits the depth of nesting.
		part.parsed, part.isJSON = true, json.Valid(part.Data)
		if part.isJSON {
			part.root, part.isEnvelope = unwrap(gjson.ParseBytes(part.Data))
		}
	}
	switch {
	case !part.isJSON && len(f.path) > 0:
		return Value{}, notJSON
	case !part.isJSON:
		return textValue(part.Data), nil
	}
	found, path := part.root, f.path
	// Other tools show the envelope, so users name it.
	if part.isEnvelope && len(path) > 0 && path[0] == "payload" && !child(found, "payload").Exists() {
		path = path[1:]
	}
	for _, name := range path {
		found = child(found, name)
	}
	return Value{found}, nil
}

// contains searches the text of v. In an object or array, it also searches the strings that are written with escapes.
func (v Value) contains(text string) bool {
	if strings.Contains(v.Text(), text) {
		return true
	}
	return v.result.Type == gjson.JSON && strings.Contains(unescape(v.result.Raw), text)
}

// Contains reports whether text is in data. If data is JSON, it may also have escapes where text has characters, and
// other white space between its tokens, so that text can be copied from an indented view.
func Contains(data, text []byte) bool {
	if containsEscaped(data, text) {
		return true
	}
	if !bytes.ContainsAny(text, jsonSpace) || !bytes.ContainsAny(text, jsonPunctuation) {
		return false
	}
	compact := jsontext.Value(nil)
	for _, inString := range []bool{false, true} { // text may begin anywhere
		part, ok := compactPart(text, inString)
		if ok && compact == nil {
			if compact = bytes.Clone(data); compact.Compact() != nil {
				return false
			}
		}
		switch {
		case !ok:
		case bytes.Contains(compact, part):
			// part has punctuation outside a string, which can now match only such punctuation.
			if bytes.Contains(maskStrings(compact, false), maskStrings(part, inString)) {
				return true
			}
		case containsEscaped(compact, part):
			return true
		}
	}
	return false
}

const jsonSpace, jsonPunctuation = " \t\r\n", "{}[]:,"

// compactPart removes the white space between the tokens of a part of a JSON text. It reports false if text is not one.
func compactPart(text []byte, inString bool) (part []byte, ok bool) {
	escaped, spaced := false, false
	for _, c := range text {
		switch {
		case inString:
			inString, escaped = c != '"' || escaped, c == '\\' && !escaped
		case strings.IndexByte(jsonSpace, c) >= 0:
			spaced = true
			continue
		case strings.IndexByte(jsonPunctuation, c) >= 0:
			ok = true
		case spaced && len(part) > 0 && strings.IndexByte(jsonPunctuation, part[len(part)-1]) < 0:
			return nil, false // two values need punctuation between them
		case c == '"':
			inString = true
		case strings.IndexByte("0123456789+-.Etrufalsen", c) < 0:
			return nil, false
		}
		part, spaced = append(part, c), false
	}
	return part, ok
}

// maskStrings returns a part of a JSON text with the punctuation inside its strings replaced by control characters.
func maskStrings(text []byte, inString bool) []byte {
	masked, escaped := bytes.Clone(text), false
	for i, c := range text {
		if n := strings.IndexByte(jsonPunctuation, c); inString && n >= 0 {
			masked[i] = byte(n)
		}
		inString, escaped = inString != (c == '"' && !escaped), c == '\\' && !escaped
	}
	return masked
}

func containsEscaped(data, text []byte) bool {
	if bytes.Contains(data, text) {
		return true
	}
	return bytes.IndexByte(data, '\\') >= 0 && json.Valid(data) && strings.Contains(unescape(string(data)), string(text))
}

// unescape replaces the escapes in valid JSON by the characters that they stand for.
func unescape(rest string) string {
	var out strings.Builder
	for start := strings.IndexByte(rest, '\\'); start >= 0; start = strings.IndexByte(rest, '\\') {
		// Decode up to the end of the string at once, which keeps surrogate pairs together.
		end := start
		for ; rest[end] != '"'; end++ {
			if rest[end] == '\\' {
				end++
			}
		}
		out.WriteString(rest[:start])
		out.WriteString(gjson.Parse(`"` + rest[start:end+1]).Str)
		rest = rest[end:]
	}
	return out.String() + rest
}

// child returns a member or an element. It avoids the library's paths, in which many characters have a meaning.
func child(parent gjson.Result, name string) (found gjson.Result) {
	if parent.Type != gjson.JSON {
		return found
	}
	index, err := strconv.Atoi(name)
	isArray := parent.IsArray()
	if isArray && err != nil {
		return found
	}
	parent.ForEach(func(key, value gjson.Result) bool {
		if isArray && int(key.Num) == index || !isArray && key.Str == name {
			found = value
		}
		return !found.Exists()
	})
	return found
}

// ConnectPayload returns the payload of the envelope in which Kafka Connect's JSON converter sends a value with its
// schema. It returns false if data is not such an envelope.
func ConnectPayload(data []byte) (payload []byte, ok bool) {
	// Checking the first name spares other large values from being parsed.
	start := bytes.TrimLeft(data[:min(len(data), 64)], "{ \t\r\n")
	if !bytes.HasPrefix(start, []byte(`"schema"`)) && !bytes.HasPrefix(start, []byte(`"payload"`)) || !json.Valid(data) {
		return nil, false
	}
	inner, ok := unwrap(gjson.ParseBytes(data))
	return []byte(inner.Raw), ok
}

// unwrap returns the payload if root is Connect's envelope, and otherwise root.
func unwrap(root gjson.Result) (_ gjson.Result, isEnvelope bool) {
	var schema, payload gjson.Result
	members := 0
	root.ForEach(func(key, value gjson.Result) bool {
		members++
		switch key.Str {
		case "schema":
			schema = value
		case "payload":
			payload = value
		default:
			return false
		}
		return members <= 2
	})
	if members != 2 || !schema.Exists() || !payload.Exists() {
		return root, false
	}
	// An application's own message may have these two names, with the name of a schema in the first.
	if schema.Type != gjson.Null && child(schema, "type").Type != gjson.String {
		return root, false
	}
	return payload, true
}
