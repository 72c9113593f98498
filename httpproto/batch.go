package httpproto

import (
	"bytes"
	"cmp"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"math"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

const (
	// elementBytes is the memory for a record and its result, or for a header, without their data.
	elementBytes           = 320
	elementsPerReservation = 128
	// minElementMemory is available to the elements of one request even if the budget is smaller.
	minElementMemory = 256 << 20
)

var (
	errNoRecords = invalidf(`the body must have the form {"records":[{"value":...}]}`)
	// A null value deletes its key in a compacted topic, and JavaScript omits a field that is undefined by mistake.
	errNoValue = invalidf(`it has no value: for a tombstone, write "value":null`)
)

// elementReserver returns a function to call before decoding a record or a header. An empty one takes far more memory
// than its text, so the reservation for the body does not cover it.
func (c *call) elementReserver() func() error {
	var count int64
	return func() error {
		if count++; count%elementsPerReservation != 0 {
			return nil
		}
		// The pool lets its oldest holder exceed the budget by any amount.
		if limit := max(c.s.opts.Memory.Limit(), minElementMemory); count*elementBytes > limit {
			return errcode.Newf(errcode.RecordListTooLarge, "the records need over %d bytes of memory: split the batch", limit)
		}
		return c.reserveMore(elementsPerReservation * elementBytes)
	}
}

// givenPartition returns -1 if a record names no partition.
func givenPartition(n *int64) (int32, error) {
	if n == nil {
		return -1, nil
	}
	return int32(*n), checkRange("partition", n, 0, metadata.MaxPartitions)
}

// givenRecord has the fields of a record that was read, a delay and an ID. Each has a tag, because a name in another
// case is slower to find.
type givenRecord struct {
	Key         *string           `json:"key"`
	Value       optional[*string] `json:"value"`
	KeyBytes    []byte            `json:"key_base64"`
	ValueBytes  optional[[]byte]  `json:"value_base64"`
	Headers     streamedField     `json:"headers"`
	Partition   *int64            `json:"partition"`
	DelayMs     int64             `json:"delay_ms"`
	ID          *string           `json:"id"`
	Offset      int64             `json:"offset"` // the leader assigns it anew
	TimestampMs int64             `json:"timestamp_ms"`
}

// optional is a field that tells null from its absence.
type optional[T any] struct {
	value   T
	isGiven bool
}

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (o *optional[T]) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	o.isGiven = true
	return json.UnmarshalDecode(d, &o.value)
}

type givenHeader struct {
	Name       *string `json:"name"`
	Value      *string `json:"value"`
	NameBytes  []byte  `json:"name_base64"`
	ValueBytes []byte  `json:"value_base64"`
}

// eitherEncoding returns the bytes of a field that is given as text or in base64, or nil.
func eitherEncoding(field string, text *string, data []byte) ([]byte, error) {
	switch {
	case text == nil:
		return data, nil
	case data != nil:
		return nil, invalidf("set only one of %s and %[1]s_base64", field)
	}
	return []byte(*text), nil
}

// parseRecords decodes records that have the format of a read. Their delays count from nowMs.
func parseRecords(body []byte, nowMs int64, reserve func() error) (records []*newRecord, _ error) {
	var given givenRecord
	var headers []recordbatch.RecordHeader
	headersField := func(d *jsontext.Decoder) (err error) {
		headers, err = decodeHeaders(d, reserve)
		return err
	}
	var req struct{ Records streamedField }
	req.Records = recordsField(&records, reserve, func(d *jsontext.Decoder) (*newRecord, error) {
		given, headers = givenRecord{Headers: headersField}, nil
		if err := json.UnmarshalDecode(d, &given); err != nil {
			return nil, err
		}
		key, keyErr := eitherEncoding("key", given.Key, given.KeyBytes)
		value, valueErr := eitherEncoding("value", given.Value.value, given.ValueBytes.value)
		if !given.Value.isGiven && !given.ValueBytes.isGiven {
			valueErr = errNoValue
		}
		partition, partitionErr := givenPartition(given.Partition)
		delayErr := checkRange("delay_ms", &given.DelayMs, 0, maxDuration.Milliseconds())
		timestampErr := checkRange("timestamp_ms", &given.TimestampMs, recordbatch.NoTimestamp, math.MaxInt64)
		idErr := checkExplicitID(given.ID, records)
		if err := cmp.Or(keyErr, partitionErr, delayErr, timestampErr, idErr, valueErr); err != nil {
			return nil, err
		}
		if given.DelayMs > 0 {
			headers = append(headers, deliveryHeader(nowMs+given.DelayMs))
		}
		// A 0 is more likely an unset field than a time in 1970, at which retention would delete the record at once.
		r := &newRecord{key: key, value: value, headers: headers, partition: partition, givenMs: max(given.TimestampMs, 0)}
		if given.ID != nil {
			r.setID(*given.ID)
		}
		return r, nil
	})
	err := decodeStrictly(body, &req)
	return nonEmpty(records, err)
}

// recordsField returns the field that sets records. It adds the position at which decoding has stopped to an error.
func recordsField(
	records *[]*newRecord, reserve func() error, decode func(*jsontext.Decoder) (*newRecord, error),
) streamedField {
	return func(d *jsontext.Decoder) error {
		*records = nil // the last of a repeated field counts
		err := decodeObjects(d, reserve, func() error {
			r, err := decode(d)
			if err == nil {
				*records = append(*records, r)
			}
			return err
		})
		if _, isSemantic := errors.AsType[*json.SemanticError](err); isSemantic {
			err = malformedJSON(err)
		}
		if _, explained := errors.AsType[errcode.Kinder](err); !explained {
			return err // nil or a syntax error, which has its own position
		}
		return errcode.Newf(errcode.Of(err), "record %d: %s", len(*records), errcode.ClientMessage(err))
	}
}

// nonEmpty rejects an empty batch.
func nonEmpty(records []*newRecord, err error) ([]*newRecord, error) {
	if err != nil || len(records) == 0 {
		return nil, cmp.Or(err, errNoRecords)
	}
	return records, nil
}

// parseHeaders is like decodeHeaders for a text, which is empty if the field is absent.
func parseHeaders(text []byte, reserve func() error) (headers []recordbatch.RecordHeader, err error) {
	field := streamedField(func(d *jsontext.Decoder) (err error) {
		headers, err = decodeHeaders(d, reserve)
		return err
	})
	if len(text) > 0 {
		err = decodeStrictly(text, &field)
	}
	return headers, err
}

func decodeHeaders(d *jsontext.Decoder, reserve func() error) (headers []recordbatch.RecordHeader, _ error) {
	err := decodeObjects(d, reserve, func() error {
		var given givenHeader
		if err := json.UnmarshalDecode(d, &given); err != nil {
			return err
		}
		name, nameErr := eitherEncoding("name", given.Name, given.NameBytes)
		value, valueErr := eitherEncoding("value", given.Value, given.ValueBytes)
		if name == nil || string(name) == recordbatch.CommitHeader {
			return cmp.Or(nameErr, invalidf("a header must have a name other than %s", recordbatch.CommitHeader))
		}
		headers = append(headers, recordbatch.RecordHeader{Key: name, Value: value})
		return valueErr
	})
	return headers, err
}

// confluentRecord is a record in version 2 of the API of Confluent's REST proxy. That ignores unknown fields.
type confluentRecord struct {
	Key, Value jsonv1.RawMessage
	Partition  *int64
	ID         jsonv1.RawMessage
	foreignFields
}

// foreignFields are those that Confluent's format lacks, and whose loss would change the meaning of a record.
type foreignFields struct {
	Headers    jsonv1.RawMessage
	DelayMs    jsonv1.RawMessage `json:"delay_ms"`
	KeyBytes   jsonv1.RawMessage `json:"key_base64"`
	ValueBytes jsonv1.RawMessage `json:"value_base64"`
}

func (f *foreignFields) check() error {
	for _, text := range []jsonv1.RawMessage{f.Headers, f.DelayMs, f.KeyBytes, f.ValueBytes} {
		switch string(text) {
		case "", "null", "[]", "{}", "0":
		default:
			return invalidf("Confluent's format has no headers, delay_ms, key_base64 or value_base64: " +
				"use POST /topics/TOPIC/batch, or /topics/TOPIC/records for one record")
		}
	}
	return nil
}

// parseBatch decodes a request of Confluent's format.
func parseBatch(body []byte, isBinary bool, reserve func() error) (records []*newRecord, _ error) {
	var req struct {
		Records streamedField
		foreignFields
	}
	req.Records = recordsField(&records, reserve, func(d *jsontext.Decoder) (*newRecord, error) {
		var given confluentRecord
		if err := json.UnmarshalDecode(d, &given); err != nil {
			return nil, err
		}
		key, keyErr := embeddedBytes(given.Key, isBinary)
		value, valueErr := embeddedBytes(given.Value, isBinary)
		if cmp.Or(keyErr, valueErr) != nil {
			return nil, invalidf("the key and value must be base64 strings or null")
		}
		if given.ID != nil && string(given.ID) != "null" { // the sender would rely on a check that is not made
			return nil, invalidf("Confluent's format has no id: set the header %s, or use POST /topics/TOPIC/batch",
				idempotencyHeader)
		}
		partition, err := givenPartition(given.Partition)
		if key != nil && given.Value == nil { // the proxy allows an absent value, which is harmless without a key
			err = errNoValue
		}
		return &newRecord{key: key, value: value, partition: partition}, cmp.Or(given.check(), err)
	})
	body, err := textfile.ToUTF8(body) // keys and values are stored as they are, and would not be JSON otherwise
	if err != nil {
		return nil, invalidf("the body is not valid JSON: %w", err)
	}
	err = decodeJSON(body, &req, confluentJSON)
	return nonEmpty(records, cmp.Or(err, req.check()))
}

// embeddedBytes returns the stored form of a key or value.
func embeddedBytes(text jsonv1.RawMessage, isBinary bool) (data []byte, _ error) {
	var out bytes.Buffer
	switch {
	case len(text) == 0 || string(text) == "null":
		return nil, nil
	case isBinary && text[0] != '"':
		return nil, invalidf("not a string")
	case isBinary:
		err := jsonv1.Unmarshal(text, &data)
		return data, err
	case text[0] == '"' && bytes.ContainsRune(text, '\\'):
		// The proxy encodes a string again, so the partition of a key does not depend on how its sender escapes it.
		var s string
		e := jsonv1.NewEncoder(&out)
		e.SetEscapeHTML(false)
		if jsonv1.Unmarshal(text, &s) == nil && !strings.ContainsRune(s, '\uFFFD') && e.Encode(s) == nil {
			return bytes.TrimSuffix(out.Bytes(), []byte("\n")), nil
		}
	}
	err := jsonv1.Compact(&out, text)
	return out.Bytes(), err
}
