package format

import (
	"runtime"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestDecoderDecodesLikeItsSchema(t *testing.T) {
	check := func(s *Schema, value string) {
		payload, _ := s.Encode([]byte(value), "")
		want, wantErr := s.Decode(payload)
		d := s.Decoder()
		if got, err := d.Decode(payload); string(got) != string(want) || (err == nil) != (wantErr == nil) || d.Type() != s.Type() {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
	for _, c := range samples {
		check(mustParse(t, c.typ, c.text, c.refs...), c.json)
	}
	for _, c := range avroValues {
		check(mustParse(t, Avro, c.schema), c.value)
	}
	check(mustParse(t, Avro, decimal(2, 3)), `"ab"`)
}

func liveHeapBytes() int {
	runtime.GC()
	runtime.GC() // the second empties the pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestDecoderStaysWithinItsEstimate(t *testing.T) {
	testutil.SlowWithRace(t)
	const n = 3000
	long := strings.Repeat("x", 200)
	for name, c := range map[string]struct {
		typ  Type
		text string
	}{
		"fields":      {Avro, record(`{"name":"a","type":"int"}` + series(n, `,{"name":"a@","type":["null","int"]}`))},
		"named types": {Avro, list(n, `{"type":"fixed","name":"`+long+`@","size":9,"logicalType":"decimal","precision":9}`)},
		"symbols":     {Avro, `{"type":"enum","name":"E","symbols":` + list(10*n, `"A@"`) + `}`},
		"attributes":  {Avro, `{"type":"int","x":` + list(10*n, `{"a":0}`) + `}`},
		"JSON":        {JSON, `{"anyOf":` + list(n, `{"const":@}`) + `}`},
		"messages":    {Protobuf, "package " + long + ";" + series(n, "message "+long+"@ {}")},
		"maps":        {Protobuf, message(series(n, "map<string,M> "+long+"@=@;"))},
		"short names": {Protobuf, proto3 + series(n/10, "message M@ {"+series(10, "int32 a@=@;")+"}")},
		"one field":   {Protobuf, proto3 + series(n/2, "message M@ {int32 a=1;}")},
		"enum values": {Protobuf, "enum E {" + series(n, "A@=@;") + "}"},
		"options":     {Protobuf, message(series(n/2, `int32 a@=@ [(x)={y:"`+long+`"}];`))},
	} {
		before := liveHeapBytes()
		s, err := Parse(c.typ, c.text, nil)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		d := s.Decoder()
		const noise = 64 << 10
		if kept := liveHeapBytes() - before; kept > d.MemoryBytes()+noise {
			t.Errorf("%s: the decoder keeps %d bytes, but estimates %d", name, kept, d.MemoryBytes())
		}
	}
}
