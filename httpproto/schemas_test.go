package httpproto

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/schemas/serde"
)

func FuzzValueAndSchemaHeaderAreFound(f *testing.F) {
	f.Add([]byte(`,"value":"x"`), []byte(`{"name":"`+serde.ValueHeader+`","value":"`), []byte{0, 0, 0, 0, 1})
	f.Add([]byte{0xff}, []byte{0, '"'}, []byte(`"\`))
	f.Add([]byte{}, []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, key, value, header []byte) {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		b.Append(0, key, append([]byte{}, value...), recordbatch.RecordHeader{Key: []byte(serde.ValueHeader), Value: key},
			recordbatch.RecordHeader{Key: []byte(serde.ValueHeader), Value: header},
			recordbatch.RecordHeader{Key: []byte(serde.ValueHeader + "x"), Value: value})
		batch, _ := b.Build()
		reader, err := recordbatch.NewRecordReader(batch, len(batch))
		if err != nil || !reader.Next() {
			t.Fatal(err)
		}
		defer reader.Close()
		v, found := findValue(encodeRecord(0, &reader.Record))
		if !found || !bytes.Equal(v.data, value) || !bytes.Equal(schemaHeader(v.after), header) {
			t.Errorf("got %q and the header %q", v.data, schemaHeader(v.after))
		}
		for _, out := range [][]byte{v.withJSON(1, []byte("{}")), v.withError(errors.New(string(key)))} {
			if !json.Valid(out) {
				t.Errorf("got %s", out)
			}
		}
		findValue(value) // a leader may send anything
	})
}
