package format

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/avro"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/felixlog/felix/internal/testutil"
)

// generator returns random schemas and values. Its numbers and names favour the edge cases.
type generator struct {
	*rand.Rand
	names int
}

func forRandomValues(t *testing.T, check func(*testing.T, *generator)) {
	for _, seed := range testutil.SimSeeds(t, 2000, 200) {
		if check(t, &generator{Rand: rand.New(rand.NewPCG(seed, 0))}); t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) text() string {
	return pick(g, "", "A", "map", "null", "string", "R1", "NaN", "1.5", "é€😀", "\x00\"\\\n", "\ufeff\ufffd")
}

func (g *generator) long() int64 {
	return pick(g, 0, -1, math.MaxInt64, math.MinInt64, 1<<53+1, int64(g.Uint64())>>g.IntN(64))
}

func (g *generator) double() float64 {
	return pick(g, 0, 1, 0.1, math.MaxFloat64, math.SmallestNonzeroFloat64, math.Inf(-1), g.NormFloat64()*1e20)
}

func (g *generator) bytes(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(g.Uint32())
	}
	return b
}

func floatJSON(f float64, bits int) any {
	if math.IsInf(f, 0) {
		return map[bool]string{true: "Infinity", false: "-Infinity"}[f > 0]
	}
	return json.Number(strconv.FormatFloat(f, 'g', -1, bits))
}

func bytesJSON(b []byte) string {
	runes := make([]rune, len(b))
	for i, c := range b {
		runes[i] = rune(c)
	}
	return string(runes)
}

// avroSample is a type. Its function returns a random value as JSON, and as the library decodes it.
type avroSample struct {
	label, text string
	value       func() (given, decoded any)
}

func (g *generator) avroScalar() avroSample {
	g.names++
	name := fmt.Sprint("N", g.names)
	same := func(v any) (any, any) { return v, v }
	return pick(g,
		avroSample{"null", `"null"`, func() (any, any) { return nil, nil }},
		avroSample{"boolean", `"boolean"`, func() (any, any) { return same(g.IntN(2) == 0) }},
		avroSample{"int", `"int"`, func() (any, any) { return same(int32(g.long())) }},
		avroSample{"long", `"long"`, func() (any, any) { return same(g.long()) }},
		avroSample{"string", `"string"`, func() (any, any) { return same(g.text()) }},
		avroSample{name, `{"type":"enum","name":"` + name + `","symbols":["A","B"]}`, func() (any, any) {
			return same(pick(g, "A", "B"))
		}},
		avroSample{"float", `"float"`, func() (any, any) {
			f := float32(g.double())
			return floatJSON(float64(f), 32), f
		}},
		avroSample{"double", `"double"`, func() (any, any) {
			f := g.double()
			return floatJSON(f, 64), f
		}},
		avroSample{"bytes", `"bytes"`, func() (any, any) {
			b := g.bytes(1 + g.IntN(3))
			return bytesJSON(b), b
		}},
		avroSample{name, `{"type":"fixed","name":"` + name + `","size":2}`, func() (any, any) {
			b := g.bytes(2)
			return bytesJSON(b), b
		}},
		avroSample{"bytes", decimal(19, 3), func() (any, any) {
			r := big.NewRat(g.long(), 1000)
			return json.Number(r.FloatString(3)), r
		}},
		avroSample{"long", logical("long", "timestamp-millis"), func() (any, any) {
			ms := g.long() % (1 << 45)
			return ms, time.UnixMilli(ms).UTC()
		}})
}

func (g *generator) avroType(depth int) avroSample {
	if depth == 0 {
		return g.avroScalar()
	}
	switch g.IntN(5) {
	case 0:
		item := g.avroType(depth - 1)
		return avroSample{"array", avroArray(item.text), func() (any, any) {
			n := g.IntN(3)
			given, decoded := make([]any, n), make([]any, n)
			for i := range n {
				given[i], decoded[i] = item.value()
			}
			return given, decoded
		}}
	case 1:
		item := g.avroType(depth - 1)
		return avroSample{"map", `{"type":"map","values":` + item.text + `}`, func() (any, any) {
			given, decoded := map[string]any{}, map[string]any{}
			for range g.IntN(3) {
				key := g.text()
				given[key], decoded[key] = item.value()
			}
			return given, decoded
		}}
	case 2:
		return g.avroRecord(depth)
	default:
		return g.avroUnion(depth)
	}
}

func (g *generator) avroRecord(depth int) avroSample {
	g.names++
	name := fmt.Sprint("R", g.names)
	field, typ := pick(g, "a", "null", name), g.avroType(depth-1)
	return avroSample{name, namedRecord(name, `{"name":"`+field+`","type":`+typ.text+`}`), func() (any, any) {
		given, decoded := typ.value()
		return map[string]any{field: given}, map[string]any{field: decoded}
	}}
}

func (g *generator) avroUnion(depth int) avroSample {
	var branches []avroSample
	text, labels := "", map[string]bool{"union": true}
	for len(branches) < 2 || g.IntN(3) == 0 {
		branch := pick(g, avroSample{"null", `"null"`, func() (any, any) { return nil, nil }},
			g.avroScalar(), g.avroType(depth-1))
		if !labels[branch.label] {
			labels[branch.label], branches, text = true, append(branches, branch), text+","+branch.text
		}
	}
	return avroSample{"union", "[" + text[1:] + "]", func() (any, any) {
		branch := pick(g, branches...)
		given, decoded := branch.value()
		if branch.label == "null" {
			return nil, nil
		}
		return map[string]any{branch.label: given}, map[string]any{branch.label: decoded}
	}}
}

// expectRoundTrip checks that the JSON of payload is encoded as payload again.
func expectRoundTrip(t *testing.T, s *Schema, payload []byte) {
	t.Helper()
	decoded, err := s.Decoder().DecodeLimited(payload)
	if err != nil {
		t.Errorf("%s: cannot decode %q: %v", s.Text(), payload, err)
	}
	if again, err := s.EncodeLimited(decoded, s.MessageOf(payload)); !bytes.Equal(again, payload) {
		t.Errorf("%s: %q was decoded as %s, and encoded as %q, %v", s.Text(), payload, decoded, again, err)
	}
}

func TestRandomAvroValuesKeepTheirMeaning(t *testing.T) {
	forRandomValues(t, func(t *testing.T, g *generator) {
		sample := g.avroRecord(4)
		s, independent := mustParse(t, Avro, sample.text), avro.MustParse(sample.text)
		for range 5 {
			given, want := sample.value()
			text := appendJSON(nil, given)
			payload, err := s.EncodeLimited(text, "")
			var got any
			rest, decodeErr := independent.Decode(payload, &got, avro.TaggedUnions())
			// The printed form is equal for equal fractions, whose words may differ.
			if err != nil || decodeErr != nil || len(rest) > 0 || fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
				t.Errorf("%s: %s was read as %v: %v, %v", sample.text, text, got, err, decodeErr)
			}
			expectRoundTrip(t, s, payload)
		}
	})
}

const randomProto = proto3 + `message Other {} message M {
	enum E {A=0; B=1;}
	optional int64 a=1; optional sint32 b=2; optional fixed64 c=3; optional double d=4; optional string e=5;
	optional bytes f=6; optional E g=7; M h=8; repeated string i=9; map<string,bool> j=10;
}`

// protoMessage returns the JSON and the encoding of a random message of randomProto. It writes both by hand.
func (g *generator) protoMessage(depth int) (given map[string]any, wire []byte) {
	given = map[string]any{}
	add := func(name string, value any, t protowire.Type, encoded []byte) {
		if g.IntN(2) == 0 {
			given[name] = value
			wire = append(protowire.AppendTag(wire, protowire.Number(name[0]-'a'+1), t), encoded...)
		}
	}
	n, f, text, raw := g.long(), g.double(), g.text(), g.bytes(g.IntN(4))
	add("a", pick[any](g, n, strconv.FormatInt(n, 10)), protowire.VarintType, protowire.AppendVarint(nil, uint64(n)))
	add("b", int32(n), protowire.VarintType, protowire.AppendVarint(nil, protowire.EncodeZigZag(int64(int32(n)))))
	add("c", uint64(n), protowire.Fixed64Type, protowire.AppendFixed64(nil, uint64(n)))
	add("d", floatJSON(f, 64), protowire.Fixed64Type, protowire.AppendFixed64(nil, math.Float64bits(f)))
	add("e", text, protowire.BytesType, protowire.AppendString(nil, text))
	add("f", base64.StdEncoding.EncodeToString(raw), protowire.BytesType, protowire.AppendBytes(nil, raw))
	symbol := g.IntN(3)
	add("g", []any{"A", "B", 2}[symbol], protowire.VarintType, []byte{byte(symbol)})
	if depth > 0 {
		inner, innerWire := g.protoMessage(depth - 1)
		add("h", inner, protowire.BytesType, protowire.AppendBytes(nil, innerWire))
	}
	add("i", []any{text}, protowire.BytesType, protowire.AppendString(nil, text))
	entry := append(protowire.AppendString([]byte{0x0a}, text), 0x10, 1)
	add("j", map[string]any{text: true}, protowire.BytesType, protowire.AppendBytes(nil, entry))
	return given, wire
}

func TestRandomProtobufValuesKeepTheirMeaning(t *testing.T) {
	s := mustParse(t, Protobuf, randomProto)
	forRandomValues(t, func(t *testing.T, g *generator) {
		given, wire := g.protoMessage(3)
		text, want := appendJSON(nil, given), append([]byte{2, 2}, wire...)
		if got, err := s.EncodeLimited(text, "M"); !bytes.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
		expectRoundTrip(t, s, want)
	})
}

func TestRandomJSONValuesKeepTheirMeaning(t *testing.T) {
	s := mustParse(t, JSON, `{"type":"object"}`)
	read := func(text []byte) (v any) {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		testutil.Must(t, d.Decode(&v))
		return v
	}
	forRandomValues(t, func(t *testing.T, g *generator) {
		given, _ := g.avroRecord(4).value()
		text, err := json.MarshalIndent(given, "", "\t")
		testutil.Must(t, err)
		payload, err := s.EncodeLimited(text, "")
		if err != nil || !reflect.DeepEqual(read(payload), read(text)) {
			t.Errorf("%s: got %s, %v", text, payload, err)
		}
		expectRoundTrip(t, s, payload)
	})
}
