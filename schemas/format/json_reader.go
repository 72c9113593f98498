package format

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/felixlog/felix/internal/textfile"
)

// maxDigits limits the length and exponent of numbers, which the libraries expand to exact fractions.
const maxDigits = 400

// jsonReader checks and decodes a JSON text in one pass. It does not round numbers.
type jsonReader struct {
	// depthLimit limits the nesting. If it is 0, neither the nesting nor the numbers are limited.
	depthLimit int
	// allowsRepeats accepts a repeated name, whose last value wins.
	allowsRepeats bool
	// discards saves the memory for the decoded value.
	discards bool
	// unquoted is the text before quoteNonFinite, or nil. addedQuotes counts the bytes that it lacks so far.
	unquoted    []byte
	addedQuotes int

	d *jsontext.Decoder
}

// jsonDecoders saves the buffers with which a decoder finds repeated names.
var jsonDecoders = sync.Pool{New: func() any { return new(jsontext.Decoder) }}

// readJSON decodes the text of a schema.
func readJSON(text string, depthLimit int) (any, error) {
	return (&jsonReader{depthLimit: depthLimit, allowsRepeats: true}).read([]byte(text))
}

// read returns the value of data, which is meaningless if r discards it.
func (r *jsonReader) read(data []byte) (any, error) {
	r.d = as[*jsontext.Decoder](jsonDecoders.Get())
	r.d.Reset(bytes.NewBuffer(data), jsontext.AllowDuplicateNames(r.allowsRepeats)) // it reads a Buffer without copying
	defer func() {
		r.d.Reset(new(bytes.Buffer)) // the pool must not retain data
		jsonDecoders.Put(r.d)
	}()
	v, err := r.value()
	if err == nil {
		if _, end := r.d.ReadToken(); !errors.Is(end, io.EOF) {
			err = errors.New("there is text after the value")
		}
	}
	switch {
	case err == nil, errors.Is(err, ErrTooLarge):
		return v, err
	case errors.Is(err, io.EOF):
		return nil, errors.New("invalid JSON: the text is empty")
	default:
		return nil, fmt.Errorf("invalid JSON: %w", err)
	}
}

func (r *jsonReader) value() (any, error) {
	kind := r.d.PeekKind()
	if kind == '{' || kind == '[' {
		if _, err := r.d.ReadToken(); err != nil {
			return nil, err
		}
		if r.depthLimit > 0 && r.d.StackDepth() > r.depthLimit {
			return nil, tooLarge(r.depthLimit, "levels of nesting")
		}
		if kind == '{' {
			return r.object()
		}
		return r.array()
	}
	text, err := r.d.ReadValue()
	switch {
	case err != nil:
		return nil, err
	case kind == '"' && r.wasUnquoted(text):
		return unquotedWord(unquote(text)), nil
	case kind == '0' && r.depthLimit > 0 && hasTooManyDigits(text):
		return nil, tooLarge(maxDigits, "digits in a number")
	}
	switch {
	case r.discards, kind == 'n':
		return nil, nil
	case kind == '"':
		return unquote(text), nil
	case kind == '0':
		return json.Number(text), nil
	default:
		return kind == 't', nil
	}
}

// wasUnquoted reports whether the string that was just read has its quotes from quoteNonFinite.
func (r *jsonReader) wasUnquoted(text []byte) bool {
	if r.unquoted == nil || r.unquoted[int(r.d.InputOffset())-len(text)-r.addedQuotes] == '"' {
		return false
	}
	r.addedQuotes += len(`""`)
	return true
}

// object reads the rest of an object.
func (r *jsonReader) object() (any, error) {
	var members map[string]any
	if !r.discards {
		members = map[string]any{}
	}
	for r.d.PeekKind() != '}' {
		text, err := r.d.ReadValue()
		if err != nil {
			return nil, err
		}
		if r.wasUnquoted(text) {
			return nil, fmt.Errorf("the name %s needs quotes", text)
		}
		if r.discards {
			_, err = r.value()
		} else {
			name := unquote(text) // the next read invalidates text
			members[name], err = r.value()
		}
		if err != nil {
			return nil, err
		}
	}
	_, err := r.d.ReadToken()
	return members, err
}

// array reads the rest of an array.
func (r *jsonReader) array() (any, error) {
	items := []any{}
	for r.d.PeekKind() != ']' {
		item, err := r.value()
		if err != nil {
			return nil, err
		}
		if !r.discards {
			items = append(items, item)
		}
	}
	_, err := r.d.ReadToken()
	return items, err
}

// unquote decodes a valid JSON string.
func unquote(text []byte) string {
	if bytes.IndexByte(text, '\\') < 0 {
		return string(text[1 : len(text)-1])
	}
	text, _ = jsontext.AppendUnquote(nil, text) // it is valid
	return string(text)
}

func hasTooManyDigits(number []byte) bool {
	at := bytes.IndexAny(number, "eE")
	if at < 0 {
		return len(number) > maxDigits
	}
	exponent, _ := strconv.Atoi(string(number[at+1:])) // saturated on overflow
	return at > maxDigits || exponent > maxDigits || exponent < -maxDigits
}

// input is the JSON of a value to encode. No parser would drop or replace a part of it, because it has no repeated name
// and only valid Unicode.
type input struct {
	text     []byte
	decoded  any // nil for Protobuf
	maxSteps int // of Avro's encoder
}

// readInput checks a value for a schema of type t. depthLimit is as in jsonReader.
func readInput(t Type, text []byte, depthLimit int) (*input, error) {
	text, err := textfile.StripMark(text) // the reader rejects invalid UTF-8, and names its position
	if err != nil {
		return nil, err
	}
	r := jsonReader{depthLimit: depthLimit, discards: t == Protobuf}
	decoded, err := r.read(text)
	if err != nil && t == Avro {
		r.unquoted = text
		decoded, err = r.read(quoteNonFinite(text))
	}
	return &input{text: text, decoded: decoded}, err
}

// unquotedWord is a NaN or an infinity without quotes, as Python writes it. Only Avro's float and double accept it.
type unquotedWord string

// stringOrNonFinite matches a JSON string, or an unquotedWord. The closing quote is optional, because the search for a
// missing one would be repeated for every later match.
var stringOrNonFinite = regexp.MustCompile(`"(?:[^"\\]|\\.)*"?|NaN|-?(?:Infinity|Inf|INF)`)

// quoteNonFinite returns data with quotes around each unquotedWord, so that a JSON parser accepts them.
func quoteNonFinite(data []byte) []byte {
	if json.Valid(data) {
		return data
	}
	return stringOrNonFinite.ReplaceAllFunc(data, func(token []byte) []byte {
		if token[0] == '"' {
			return token
		}
		return slices.Concat([]byte(`"`), token, []byte(`"`))
	})
}

// describePath names the value at path in an error.
func describePath(path []string) string {
	if len(path) == 0 {
		return "the value"
	}
	return fmt.Sprintf("field %q", strings.Join(path, "."))
}
