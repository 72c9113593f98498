package httpproto

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
)

func FuzzBase64Encoding(f *testing.F) {
	f.Add([]byte(`,"value":"\`), []byte("é\n,"))
	f.Add([]byte{}, []byte{0xff})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		type fields struct {
			Key   []byte `json:"key_base64"`
			Value []byte `json:"value_base64"`
		}
		records := [][]byte{encodeRecord(0, &recordbatch.Record{Key: key, Value: value}), value}
		_, _ = new(call).applyEncoding(base64Encoding, records)
		var got fields
		if err := json.Unmarshal(records[0], &got); err != nil || !reflect.DeepEqual(got, fields{key, value}) {
			t.Errorf("got %s, %v", records[0], err)
		}
	})
}
