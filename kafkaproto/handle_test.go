package kafkaproto

import (
	"encoding/binary"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
)

// fillRandom recursively sets every field of a kmsg struct to a random value.
func fillRandom(r *rand.Rand, v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			f := v.Type().Field(i)
			if f.Name == "UnknownTags" || f.Name == "Version" {
				continue
			}
			fillRandom(r, v.Field(i))
		}
	case reflect.Slice:
		n := 1 + r.IntN(3)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			fillRandom(r, v.Index(i))
		}
	case reflect.Array:
		for i := range v.Len() {
			fillRandom(r, v.Index(i))
		}
	case reflect.Pointer:
		if r.IntN(3) == 0 {
			return
		}
		v.Set(reflect.New(v.Type().Elem()))
		fillRandom(r, v.Elem())
	case reflect.String:
		v.SetString([]string{"", "a", "some.topic-name"}[r.IntN(3)])
	case reflect.Bool:
		v.SetBool(r.IntN(2) == 0)
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(int64(int8(r.Uint32())))
	case reflect.Uint8, reflect.Uint16:
		v.SetUint(uint64(r.Uint32() & 0xff))
	case reflect.Float64:
		v.SetFloat(1.5)
	default:
		panic("unsupported kind: " + v.Kind().String())
	}
}

// kmsgDecodedAPIs returns the APIs whose requests are checked by wire.ScanRequest and decoded by kmsg.
func kmsgDecodedAPIs() []*api {
	var out []*api
	for _, rows := range servedAPIs(true) {
		for i := range rows {
			if !rows[i].raw {
				out = append(out, &rows[i])
			}
		}
	}
	return out
}

func TestSchemasMatchKmsg(t *testing.T) {
	testutil.SlowWithRace(t)
	r := rand.New(rand.NewPCG(1, 2))
	for _, a := range kmsgDecodedAPIs() {
		for version := a.min; version <= a.max; version++ {
			for range 20 {
				req := kmsg.RequestForKey(a.key)
				fillRandom(r, reflect.ValueOf(req).Elem())
				req.SetVersion(version)
				if got := req.IsFlexible(); got != a.isFlexible(version) {
					t.Fatalf("%s v%d: flexible %v in kmsg", a.name, version, got)
				}
				body := req.AppendTo(nil)
				if _, err := wire.ScanRequest(a.key, version, body); err != nil {
					t.Fatalf("%s v%d: rejected valid request %x: %v", a.name, version, body, err)
				}
				// Rejecting every prefix proves that the schema covers the whole body.
				for cut := range len(body) {
					if _, err := wire.ScanRequest(a.key, version, body[:cut]); err == nil {
						t.Fatalf("%s v%d: accepted a request truncated to %d of %d bytes",
							a.name, version, cut, len(body))
					}
				}
			}
		}
	}
}

// decodedSize returns the heap bytes referenced by v.
func decodedSize(v reflect.Value) (n int64) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			n += decodedSize(v.Field(i))
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return 0 // points into the request
		}
		n += int64(v.Len()) * int64(v.Type().Elem().Size())
		for i := range v.Len() {
			n += decodedSize(v.Index(i))
		}
	case reflect.Pointer:
		if !v.IsNil() {
			n += int64(v.Type().Elem().Size()) + decodedSize(v.Elem())
		}
	case reflect.String:
		n += int64(v.Len())
	default: // included in the size of the enclosing struct
	}
	return n
}

func TestScanRequestEstimateCoversDecodedSize(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for _, a := range kmsgDecodedAPIs() {
		for version := a.min; version <= a.max; version++ {
			req := kmsg.RequestForKey(a.key)
			fillRandom(r, reflect.ValueOf(req).Elem())
			req.SetVersion(version)
			body := req.AppendTo(nil)
			counted, err := wire.ScanRequest(a.key, version, body)
			if err != nil {
				t.Fatal(err)
			}
			decoded := kmsg.RequestForKey(a.key)
			decoded.SetVersion(version)
			if err := decoded.ReadFrom(body); err != nil {
				t.Fatal(err)
			}
			if got := decodedSize(reflect.ValueOf(decoded).Elem()); got > counted+64 {
				t.Errorf("%s v%d: decodes to %d bytes, counted %d", a.name, version, got, counted)
			}
		}
	}
}

// FuzzRequest checks that request decoding never panics and keeps its memory use within the limits.
func FuzzRequest(f *testing.F) {
	r := rand.New(rand.NewPCG(5, 6))
	for _, rows := range servedAPIs(true) {
		for i := range rows {
			a := &rows[i]
			for version := a.min; version <= a.max; version++ {
				req := kmsg.RequestForKey(a.key)
				fillRandom(r, reflect.ValueOf(req).Elem())
				req.SetVersion(version)
				f.Add(a.key, version, req.AppendTo(nil))
			}
		}
	}
	for _, message := range saslSeeds {
		f.Add(keySASLAuthenticate, int16(0), []byte(message))
	}
	byKey := map[int16]api{}
	for _, rows := range servedAPIs(true) {
		for _, a := range rows {
			byKey[a.key] = a
		}
	}
	srv := &Server{requestMemory: budget.NewPool(budget.New(1<<40), budget.PoolOptions{}), ctx: f.Context()}
	f.Fuzz(func(t *testing.T, key, version int16, body []byte) {
		if key == keySASLAuthenticate {
			wantSASLRejected(t, body)
		}
		a, ok := byKey[key]
		if !ok || !a.supports(version) {
			return
		}
		accepted := false
		switch key {
		case keyProduce:
			p := &produceOp{api: &a, version: version}
			_, accepted = p.decode(body, unlimited)
			if len(p.parts)*5 > len(body) {
				t.Fatalf("%d partitions from %d bytes", len(p.parts), len(body))
			}
		case keyFetch:
			q := &fetchOp{api: &a, version: version, srv: srv, conn: new(conn)}
			_, accepted = q.decode(body)
			if len(q.parts)*16 > len(body) {
				t.Fatalf("%d partitions from %d bytes", len(q.parts), len(body))
			}
			srv.requestMemory.Release(&q.memory)
		default:
			decoded, err := wire.ScanRequest(key, version, body)
			accepted = err == nil
			if accepted && decoded > wire.MaxDecodedBytes {
				t.Fatalf("%d bytes decoded", decoded)
			}
		}
		if !accepted {
			return
		}
		// An accepted request must still be accepted after a round trip through kmsg.
		req := kmsg.RequestForKey(key)
		req.SetVersion(version)
		if err := req.ReadFrom(body); err != nil {
			return // kmsg may be stricter, for example about null strings
		}
		reencoded := req.AppendTo(nil)
		if key == keyProduce || key == keyFetch {
			return
		}
		if _, err := wire.ScanRequest(key, version, reencoded); err != nil {
			t.Fatalf("%s v%d: re-encoded request %x was rejected", a.name, version, reencoded)
		}
	})
}

func TestInvalidRequestClosesConnection(t *testing.T) {
	header := func(key, version int16, body ...byte) []byte {
		b := binary.BigEndian.AppendUint16(nil, uint16(key))
		b = binary.BigEndian.AppendUint16(b, uint16(version))
		b = append(b, 0, 0, 0, 1, 0, 1, 'c')
		b = append(b, body...)
		return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...)
	}
	cases := []struct {
		name  string
		bytes []byte
	}{
		{"unknown key", header(999, 0)},
		{"negative key", header(-1, 0)},
		{"produce v1", header(0, 1)},
		{"fetch v3", header(1, 3)},
		{"metadata v99", header(3, 99)},
		{"size -1", []byte{0xff, 0xff, 0xff, 0xff}},
		{"size 0", []byte{0, 0, 0, 0}},
		{"size 4", []byte{0, 0, 0, 4, 0, 3, 0, 0}},
		{"size above the limit", []byte{0x06, 0x40, 0, 1}},
		{"http", []byte("GET / HTTP/1.1\r\n\r\n")},
		{"array count", header(3, 1, 0x7f, 0xff, 0xff, 0xff)},
		{"tags in the header", header(3, 9, 0xff, 0xff, 0xff, 0xff, 0x0f)},
		{"tags in the body", header(3, 9, 0, 1, 1, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f)},
		{"produce without a body", header(0, 9, 0)},
		{"fetch without a body", header(1, 12, 0)},
		{"produce topic count exceeds the input", header(0, 3, 0xff, 0xff, 0, 1, 0, 0, 0, 1, 0x7f, 0, 0, 0)},
	}
	h := newHarness(t, nil)
	other := h.dial()
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			c := h.dial()
			c.write(tc.bytes)
			c.wantClosed()
		})
	}
	if resp := other.roundTrip(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse); len(resp.Brokers) != 2 {
		t.Error("an unrelated connection was affected")
	}
}
