package format

import (
	"runtime"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestSchemaStaysWithinItsEstimate(t *testing.T) {
	testutil.SlowWithRace(t)
	const n = 500
	long := strings.Repeat("x", 400)
	object := func(member string) string { return "{" + series(n, `,"a@":`+member)[1:] + "}" }
	for name, c := range map[string]struct {
		typ         Type
		text, value string
	}{
		"fields":     {Avro, record(optional("a", `"int"`) + series(n, ","+optional("a@", `"int"`))), "{}"},
		"scalars":    {Avro, record(optional("a", `"int"`) + series(n, `,{"name":"a@","type":{"type":"int"}}`)), object("1")},
		"attributes": {Avro, `{"type":"int","x":` + list(10*n, `{"":0}`) + `}`, "1"},
		"names": {Avro, `{"type":"record","name":"` + long + `.R","fields":[{"name":"a","type":` +
			list(n, `{"type":"fixed","name":"F@","size":1}`) + `}]}`, "{}"},
		"defaults": {Avro, record(`{"name":"a","default":` + list(n, "{}") + `,"type":` + avroArray(
			`{"type":"record","name":"Inner","fields":`+list(n/5, optional("a@", `"int"`))+`}`,
		) + `}`), "{}"},
		"union":      {Avro, record(`{"name":"a","type":"int"}` + series(n, `,{"name":"a@","type":["null","int","long","float","double","bytes","string"]}`)), "{}"},
		"subschemas": {JSON, `{"anyOf":` + list(8*n, `{}`) + `}`, "1"},
		"paths":      {JSON, `{"properties":{"` + long + `":{"anyOf":` + list(n, `{}`) + `}}}`, "1"},
		"patterns":   {JSON, `{"properties":{"a":{}` + series(n/10, `,"a@":{"pattern":"^@[a-z]{500}$"}`) + `}}`, object(`"x"`)},
		"messages":   {Protobuf, "package " + long + ";" + series(n, "message M@ {}"), "{}"},
		"members":    {Protobuf, message(series(n, "int32 a@=@;")), object("1")},
	} {
		before := liveHeapBytes()
		s, err := Parse(c.typ, c.text, nil)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		_, _ = s.Encode([]byte(c.value), "") // it compiles the remaining parts, even for a value that does not match
		const noise = 64 << 10
		kept := liveHeapBytes() - before
		if t.Logf("%s: keeps %d bytes, and estimates %d", name, kept, s.MemoryBytes()); kept > s.MemoryBytes()+noise {
			t.Errorf("%s: the estimate is too low", name)
		}
		runtime.KeepAlive(s)
	}
}
