package recordbatch

import (
	"math"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestSplitProduce(t *testing.T) {
	good := mustBuild(t, BuilderOptions{}, sampleRecords()[:3])
	with := func(tail ...byte) []byte { return append(append([]byte{}, good...), tail...) }
	second := func(n int) []byte { return with(good[:n]...) }
	length := func(v uint32) []byte {
		b := append([]byte{}, good...)
		put32(8, v)(b)
		return b
	}
	magic := func(v byte) []byte {
		b := append([]byte{}, good...)
		b[16] = v
		return b
	}
	for _, c := range []struct {
		name string
		b    []byte
		want errcode.Kind
	}{
		{"one", good, errcode.OK},
		{"empty", nil, errcode.InvalidRecord},
		{"eleven_bytes", good[:11], errcode.InvalidRecord},
		{"sixteen_bytes", good[:16], errcode.InvalidRecord},
		{"header_alone", good[:61], errcode.InvalidRecord},
		{"truncated", good[:len(good)-1], errcode.InvalidRecord},
		{"length_too_long", length(uint32(len(good))), errcode.InvalidRecord},
		{"length_13", length(13), errcode.CorruptBatch},
		{"length_negative", length(math.MaxUint32), errcode.CorruptBatch},
		{"magic_0", magic(0), errcode.OK},
		{"magic_1", magic(1), errcode.OK},
		{"magic_3", magic(3), errcode.CorruptBatch},
		{"tail_of_1", with('x'), errcode.OK},
		{"tail_of_11", with(make([]byte, 11)...), errcode.OK},
		{"tail_of_16", second(16), errcode.OK},
		{"tail_of_60", second(60), errcode.OK},
		{"truncated_second_batch", second(len(good) - 1), errcode.InvalidRecord},
		{"zeros", with(make([]byte, 20)...), errcode.CorruptBatch},
		{"text", with([]byte("trailing garbage that is text")...), errcode.CorruptBatch},
		{"two", with(good...), errcode.InvalidRecord},
		{"two_and_a_tail", append(with(good...), 'x'), errcode.InvalidRecord},
	} {
		t.Run(c.name, func(t *testing.T) {
			batch, err := SplitProduce(c.b)
			wantKind(t, err, c.want, -1)
			if err == nil && len(batch) != len(good) {
				t.Errorf("%d bytes, want %d", len(batch), len(good))
			}
		})
	}
}
