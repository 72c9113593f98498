package httpproto

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/queue/service"
	"github.com/felixlog/felix/schemas/serde"
)

func FuzzBase64Encoding(f *testing.F) {
	f.Add([]byte(`,"value":"\`), []byte("é\n,"))
	f.Add([]byte{}, []byte{0xff})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		type fields struct {
			Key   []byte `json:"key_base64"`
			Value []byte `json:"value_base64"`
		}
		object := encodeRecord(base64Encoding, service.JobRecord{Key: key, Value: value}, nil)
		var got fields
		if err := json.Unmarshal(object, &got); err != nil || !reflect.DeepEqual(got, fields{key, value}) {
			t.Errorf("got %s, %v", object, err)
		}
	})
}

func encodeRecord(e encoding, r service.JobRecord, v *decodedValue) []byte {
	return e.encode(&service.Job{Record: &r}, noFields, v)
}

func TestEachEncodingHasItsFields(t *testing.T) {
	headers := []recordbatch.RecordHeader{{Key: []byte("a"), Value: []byte("b")}, {Key: []byte{0xff}}}
	const autoHeaders = `"headers":[{"name":"a","value":"b"},{"name_base64":"/w==","value":null}]`
	for _, c := range []struct {
		e     encoding
		value []byte
		v     *decodedValue
		want  string
	}{
		{autoEncoding, []byte("v"), nil, `"key":null,"value":"v",` + autoHeaders},
		{autoEncoding, []byte{0}, nil, `"key":null,"value_base64":"AA==",` + autoHeaders},
		{base64Encoding, []byte("v"), nil, `"key_base64":null,"value_base64":"dg==","headers":[` +
			`{"name":"a","value_base64":"Yg=="},{"name_base64":"/w==","value_base64":null}]`},
		{
			jsonEncoding, []byte("v"), &decodedValue{Converted: serde.Converted{JSON: []byte("{}"), ID: 7, Version: 2, Message: "M"}},
			`"key":null,"schema_version":2,"schema_message":"M","schema_id":7,"value_json":{},` + autoHeaders,
		},
		{
			jsonEncoding, []byte("v"), &decodedValue{err: errors.New(`"`)},
			`"key":null,"value_base64":"dg==","schema_error":"\"",` + autoHeaders,
		},
		{jsonEncoding, nil, &decodedValue{err: errClaimTooSlow}, `"key":null,"value":null,` + autoHeaders},
	} {
		got := encodeRecord(c.e, service.JobRecord{TimestampMs: 1, Value: c.value, Headers: headers}, c.v)
		if want := `{"partition":0,"offset":0,"timestamp_ms":1,` + c.want + "}"; string(got) != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
