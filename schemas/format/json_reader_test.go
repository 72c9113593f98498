package format

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

func FuzzReaderAgreesWithTheLibrary(f *testing.F) {
	for _, text := range []string{
		`{"a\n":[1.0e2,"\u00e9",true,false,null,{},[]]}`, `{"a":1,"a":2}`, `{"a":}`, `[1,]`, `[1}`, `{]`, `1 2`, `"\ud800"`, ``, ` 1 `,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		decoder, counter := jsonReader{}, jsonReader{discards: true}
		got, err := decoder.read(text)
		_, countErr := counter.read(text)
		if valid := jsontext.Value(text).IsValid(); valid != (err == nil) || valid != (countErr == nil) {
			t.Fatalf("got %v and %v", err, countErr)
		}
		if err != nil {
			return
		}
		if want, _ := jsonschema.UnmarshalJSON(bytes.NewReader(text)); !reflect.DeepEqual(got, want) {
			t.Errorf("got %#v, want %#v", got, want)
		}
	})
}

// BenchmarkOrder converts an order of 1 KiB, like that of the benchmark "http" in compat/bench.
func BenchmarkOrder(b *testing.B) {
	order := `{"id":1234567,"customer":"` + strings.Repeat("c", 30) + `","paid":true,"note":"` + strings.Repeat("n", 250) +
		`","items":` + list(8, `{"sku":"SKU-000@","name":"`+strings.Repeat("i", 30)+`","quantity":2,"price":19.5}`) + `}`
	for typ, text := range map[Type]string{
		Avro: record(`{"name":"id","type":"int"},{"name":"customer","type":"string"},{"name":"paid","type":"boolean"},` +
			optional("note", `"string"`) + `,{"name":"items","type":` + avroArray(`{"type":"record","name":"Item","fields":[`+
			`{"name":"sku","type":"string"},{"name":"name","type":"string"},{"name":"quantity","type":"int"},{"name":"price","type":"double"}]}`) + `}`),
		Protobuf: proto3 + `message Order { int32 id=1; string customer=2; bool paid=3; string note=4; repeated Item items=5; }
			message Item { string sku=1; string name=2; int32 quantity=3; double price=4; }`,
		JSON: `{"type":"object","required":["id"],"properties":{"id":{"type":"integer"},"customer":{"type":"string"},` +
			`"paid":{"type":"boolean"},"note":{"type":"string"},"items":{"type":"array","items":{"type":"object","properties":{` +
			`"sku":{"type":"string"},"name":{"type":"string"},"quantity":{"type":"integer"},"price":{"type":"number"}}}}}}`,
	} {
		s, err := Parse(typ, text, nil)
		if err != nil {
			b.Fatal(err)
		}
		payload, err := s.EncodeLimited([]byte(order), "")
		if err != nil {
			b.Fatal(err)
		}
		b.Run(fmt.Sprint(typ, "/encode"), func(b *testing.B) {
			for b.ReportAllocs(); b.Loop(); {
				_, _ = s.EncodeLimited([]byte(order), "")
			}
		})
		b.Run(fmt.Sprint(typ, "/decode"), func(b *testing.B) {
			for b.ReportAllocs(); b.Loop(); {
				_, _ = s.Decode(payload)
			}
		})
	}
}
