package format

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
)

// maxDigits limits the length and exponent of numbers, which the libraries expand to exact fractions.
const maxDigits = 400

// jsonReader checks, measures and decodes a JSON text in one pass. It does not round numbers.
type jsonReader struct {
	// depthLimit limits the nesting. If it is 0, neither the nesting nor the numbers are limited.
	depthLimit int
	// allowsRepeats accepts a repeated name, whose last value wins.
	allowsRepeats bool
	// discards saves the memory for the decoded value.
	discards bool

	// values and objects count the text's elements. A long string counts as several values.
	values, objects int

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
	r.values++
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
	case kind == '"':
		r.values += (len(text) - len(`""`)) / bytesPerStep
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

// object reads the rest of an object.
func (r *jsonReader) object() (any, error) {
	r.objects++
	var members map[string]any
	if !r.discards {
		members = map[string]any{}
	}
	for r.d.PeekKind() != '}' {
		text, err := r.d.ReadValue()
		if err != nil {
			return nil, err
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
	text            []byte
	decoded         any // only for a JSON Schema
	values, objects int // as in jsonReader
}

// readInput checks and measures a value for a schema of type t. depthLimit is as in jsonReader.
func readInput(t Type, text []byte, depthLimit int) (*input, error) {
	blank := jsonReader{depthLimit: depthLimit, discards: t != JSON}
	r := blank
	decoded, err := r.read(text)
	if err != nil && t == Avro { // its library also accepts an unquoted NaN or infinity
		r = blank
		decoded, err = r.read(quoteNonFinite(text))
	}
	return &input{text: text, decoded: decoded, values: r.values, objects: r.objects}, err
}
