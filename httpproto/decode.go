package httpproto

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"reflect"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/textfile"
)

var (
	// confluentJSON accepts all that encoding/json does: names in any case, repeated names, and line breaks in base64.
	// The format stores keys and values as JSON text, so their strings may have unpaired surrogates.
	confluentJSON = json.JoinOptions(jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false))
	// strictJSON also rejects unknown fields, and the strings that decoding would change: those with invalid UTF-8 or an
	// unpaired surrogate.
	strictJSON = json.JoinOptions(confluentJSON, json.RejectUnknownMembers(true), jsontext.AllowInvalidUTF8(false))
)

func decodeStrictly(body []byte, v any) error { return decodeJSON(body, v, strictJSON) }

func decodeJSON(body []byte, v any, opts json.Options) error {
	body, err := textfile.StripMark(body)
	if err != nil {
		return invalidf("%w", err)
	}
	if err = json.Unmarshal(body, v, opts); err == nil {
		return nil
	}
	// The library has no error value for a string that is not Unicode, but that is the only syntax that Valid tolerates.
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok && jsonv1.Valid(body) {
		return invalidf("the string at %.64q is not UTF-8 or has an unpaired surrogate: "+
			"send a record's binary data in key_base64 or value_base64", e.JSONPointer)
	}
	return malformedJSON(err)
}

// streamedField is a field that is handled while it is decoded, so that the body is read only once.
type streamedField func(*jsontext.Decoder) error

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (f *streamedField) UnmarshalJSONFrom(d *jsontext.Decoder) error { return (*f)(d) }

// decodeObjects reads an array or null. It calls reserve and then decode for each element, which is an object.
func decodeObjects(d *jsontext.Decoder, reserve, decode func() error) error {
	token, err := d.ReadToken()
	switch {
	case err != nil || token.Kind() == 'n':
		return err
	case token.Kind() != '[':
		return invalidf("records and headers must be arrays")
	}
	for kind := d.PeekKind(); kind != ']' && kind != jsontext.KindInvalid; kind = d.PeekKind() {
		if err := reserve(); err != nil {
			return err
		}
		if kind != '{' {
			return invalidf("a record or header must be an object")
		}
		if err := decode(); err != nil {
			return err
		}
	}
	_, err = d.ReadToken() // the end of the array, or the syntax error
	return err
}

func malformedJSON(err error) error {
	e, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return invalidf("the body is not valid JSON: %s", strings.TrimPrefix(err.Error(), "jsontext: "))
	}
	if _, explained := errors.AsType[errcode.Kinder](e.Err); explained { // by a streamedField
		return e.Err
	}
	// The text of e names Go types.
	field := e.JSONPointer.LastToken()
	if _, err := strconv.Atoi(field); err == nil && !errors.Is(e, json.ErrUnknownName) { // an element of an array
		field = e.JSONPointer.Parent().LastToken() + "[" + field + "]"
	}
	switch {
	case errors.Is(err, json.ErrUnknownName):
		return invalidf("the body has the unknown field %.64q", field)
	case e.GoType == reflect.TypeFor[[]byte]():
		return invalidf("the body needs a base64 string at %.64q", "."+field)
	}
	want := "another type"
	switch e.GoType {
	case reflect.TypeFor[string]():
		want = "a string"
	case reflect.TypeFor[int64]():
		want = "a 64-bit integer"
	}
	return invalidf("the body has a JSON %s where it needs %s, at %.64q", kindNames[e.JSONKind], want, "."+field)
}

var kindNames = map[jsontext.Kind]string{
	'"': "string", '0': "number", 't': "bool", 'f': "bool", '{': "object", '[': "array",
}
