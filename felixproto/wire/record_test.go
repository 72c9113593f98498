package wire

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
)

var sampleRecords = []Record{
	{},
	{Key: []byte{}, Value: []byte{}},
	{Key: make([]byte, 63), Value: make([]byte, 64)},
	{Value: make([]byte, 8192), Headers: []RecordHeader{{"a", nil}, {"a", []byte{}}, {"", []byte("v")}}},
}

func TestRecordsRoundTrip(t *testing.T) {
	var d RecordDecoder
	for _, want := range sampleRecords {
		key, value, headers, err := d.Decode(AppendRecord(nil, &want)[payloadPrefix:])
		if got := (Record{key, value, headers}); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %#v, %v, want %#v", got, err, want)
		}
	}
}

func TestRecordMatchesDocumentedExample(t *testing.T) {
	got := AppendRecord(nil, &Record{Key: []byte("k"), Headers: []RecordHeader{{"h", []byte("v")}}})
	if want := unhex(t, "00000008026b010202680276"); !bytes.Equal(got, want) {
		t.Errorf("got %x", got)
	}
}

// The server copies records between frames and the log, so both parsers must accept exactly the same input.
func FuzzRecord(f *testing.F) {
	for _, r := range sampleRecords {
		f.Add(AppendRecord(nil, &r)[payloadPrefix:])
	}
	for _, bad := range []string{"", "0101", "010101", "030100", "01010000", "01018000", "0101020101", "0101feffffff0f"} {
		f.Add(unhex(f, bad))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		builder := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		builder.AppendBody(1, b)
		batch, _ := builder.Build()
		h, _ := recordbatch.ParseHeader(batch)
		stored := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
		valid := stored.Next()
		_, _, fault := validateRecords(MakePayloads(b))
		key, value, headers, err := new(RecordDecoder).Decode(b)
		if valid != (err == nil) || valid != (fault != FaultRecord) {
			t.Fatalf("the log: %v; the decoder: %v; the validator: %v", stored.Err(), err, fault)
		}
		if !valid {
			checkError(t, err)
			return
		}
		r := Record{key, value, headers}
		if again := AppendRecord(nil, &r)[payloadPrefix:]; !bytes.Equal(again, b) || r.Size() != len(b) {
			t.Fatalf("encodes as %x, with size %d", again, r.Size())
		}
		if r.CheckLimits() != fault || !bytes.Equal(stored.Record.Body(), b) {
			t.Fatalf("fault %v, stored as %x", fault, stored.Record.Body())
		}
	})
}

func FuzzParseRecord(f *testing.F) {
	f.Add((&Record{Key: []byte("k"), Headers: []RecordHeader{{Key: "h", Value: []byte{}}}}).Encode())
	f.Add((&Record{Headers: make([]RecordHeader, MaxHeaders+1)}).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, fault := ParseRecord(b); fault == FaultNone && (string(r.Encode()) != string(b) || len(r.Headers) > MaxHeaders) {
			t.Errorf("%x was parsed as %+v", b, r)
		}
	})
}
