package recordio

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/logpos"
	"github.com/felixlog/felix/schemas/serde"
)

// recordInput is a RecordJSON as produce reads it. Only the value is required.
type recordInput struct {
	Partition   *int32        `json:"partition"`
	Timestamp   *string       `json:"timestamp"`
	TimestampMs *int64        `json:"timestamp_ms"`
	Key         textInput     `json:"key"`
	KeyBase64   []byte        `json:"key_base64"`
	Value       textInput     `json:"value"`
	ValueBase64 []byte        `json:"value_base64"`
	Headers     []headerInput `json:"headers"`
	KeySchema   *SchemaJSON   `json:"key_schema"`
	ValueSchema *SchemaJSON   `json:"value_schema"`
	// These two describe the source, and have no effect.
	Topic  string `json:"topic"`
	Offset int64  `json:"offset"`
}

type headerInput struct {
	Name        textInput `json:"name"`
	NameBase64  []byte    `json:"name_base64"`
	Value       textInput `json:"value"`
	ValueBase64 []byte    `json:"value_base64"`
}

// textInput is a JSON string or null. It distinguishes both from a missing field.
type textInput struct {
	data  []byte // nil for null
	given bool
}

var errNotAString = errors.New("must be a string or null")

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (t *textInput) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	v, err := d.ReadValue()
	t.given = true
	switch {
	case err != nil || v.Kind() == 'n':
		return err
	case v.Kind() != '"':
		return errNotAString
	}
	t.data, err = jsontext.AppendUnquote(make([]byte, 0, len(v)), v)
	return err
}

// or returns the bytes of the named field, which is given either as t or in base64.
func (t textInput) or(name string, decoded []byte) ([]byte, error) {
	switch {
	case t.data == nil:
		return decoded, nil
	case decoded != nil:
		return nil, fmt.Errorf("set only one of %s and %[1]s_base64", name)
	}
	return t.data, nil
}

// parseRecordJSON is the inverse of appendJSON. encodesKey and encodesValue are set if the caller will encode that
// field with a schema.
func parseRecordJSON(line []byte, encodesKey, encodesValue bool) (*Record, error) {
	var in recordInput
	// A misspelled field would otherwise be lost without an error.
	if err := json.Unmarshal(line, &in, json.RejectUnknownMembers(true)); err != nil {
		return nil, cli.UsageErrorf("%s: each line must be one record as consume -o json prints it, such as "+
			`{"key":"k","value":"v"}`, describeJSONError(err))
	}
	r, err := in.record()
	err = cmp.Or(err, checkStored("key", in.KeySchema, encodesKey, "--key-schema"),
		checkStored("value", in.ValueSchema, encodesValue, "--schema"))
	if err != nil {
		return nil, cli.WithStatus(cli.ExitUsage, err)
	}
	// A newly encoded field starts with its schema's ID, but readers would prefer the ID in the header.
	r.Headers = slices.DeleteFunc(r.Headers, func(h kgo.RecordHeader) bool {
		return encodesKey && h.Key == serde.KeyHeader || encodesValue && h.Key == serde.ValueHeader
	})
	return &Record{Record: *r, keySchema: in.KeySchema, valueSchema: in.ValueSchema}, nil
}

// describeJSONError returns the message of err without the names of Go types.
func describeJSONError(err error) string {
	e, ok := errors.AsType[*json.SemanticError](err)
	switch {
	case !ok:
		return fmt.Sprintf("invalid JSON (%.200v)", err)
	case e.JSONPointer == "":
		return "the line is not a JSON object"
	case errors.Is(err, json.ErrUnknownName):
		return fmt.Sprintf("unknown field %.60q", e.JSONPointer[1:])
	case e.Err != nil:
		return fmt.Sprintf("invalid field %.60q (%.200v)", e.JSONPointer[1:], e.Err)
	}
	return fmt.Sprintf("field %.60q has the wrong type", e.JSONPointer[1:])
}

// checkStored rejects a field that consume has decoded, because the topic's readers could not parse that JSON.
func checkStored(name string, schema *SchemaJSON, encodes bool, flag string) error {
	if schema == nil || schema.Error != "" || encodes {
		return nil
	}
	return fmt.Errorf("the %s was decoded with schema %.40s: for an exact copy, export the topic with "+
		"consume --no-decode; to encode the %[1]s again, pass %[3]s SUBJECT", name, cli.EscapeUnprintable(schema.ID), flag)
}

func (in *recordInput) record() (r *kgo.Record, err error) {
	if !in.Value.given && in.ValueBase64 == nil { // a null value deletes its key in a compacted topic
		return nil, errors.New(`the record has no value: for a null value, write "value":null`)
	}
	r = &kgo.Record{Partition: -1, Headers: make([]kgo.RecordHeader, len(in.Headers))}
	if in.Partition != nil {
		if r.Partition = *in.Partition; r.Partition < 0 {
			return nil, errors.New("partition must not be negative")
		}
	}
	if r.Timestamp, err = in.time(); err != nil {
		return nil, err
	}
	if r.Key, err = in.Key.or("key", in.KeyBase64); err != nil {
		return nil, err
	}
	if r.Value, err = in.Value.or("value", in.ValueBase64); err != nil {
		return nil, err
	}
	for i, h := range in.Headers {
		name, nameErr := h.Name.or("name", h.NameBase64)
		value, valueErr := h.Value.or("value", h.ValueBase64)
		if name == nil {
			nameErr = cmp.Or(nameErr, errors.New("it has no name"))
		}
		if err := cmp.Or(nameErr, valueErr); err != nil {
			return nil, fmt.Errorf("header %d: %w", i+1, err)
		}
		r.Headers[i] = kgo.RecordHeader{Key: string(name), Value: value}
	}
	return r, nil
}

// time returns the record's timestamp, or the zero time if it has none.
func (in *recordInput) time() (t time.Time, err error) {
	if in.TimestampMs != nil {
		t = time.UnixMilli(*in.TimestampMs)
	}
	if in.Timestamp == nil {
		return t, nil
	}
	written, err := logpos.ParseDateTime(*in.Timestamp)
	switch {
	case err != nil && in.TimestampMs != nil && *in.Timestamp == formatTime(t):
		return t, nil // RFC 3339 ends with the year 9999
	case err != nil:
		return t, fmt.Errorf("invalid timestamp %.60q: use a form like 2030-01-31T09:00:00Z", *in.Timestamp)
	case in.TimestampMs != nil && written.UnixMilli() != *in.TimestampMs: // only one of them was edited
		return t, errors.New("timestamp and timestamp_ms differ: remove one of them")
	}
	return written, nil
}
