package wire

import (
	"bytes"
	"encoding/binary"
	"testing"
)

func TestIsPlainTextChecksEveryByte(t *testing.T) {
	for _, filler := range []byte(" !#]a\x80\xff") {
		for i := range 8 * 256 {
			word, c := bytes.Repeat([]byte{filler}, 8), byte(i)
			word[i/256] = c
			if got := isPlainText(binary.LittleEndian.Uint64(word)); got != (c >= ' ' && c != '"' && c != '\\') {
				t.Errorf("%q: got %t", word, got)
			}
		}
	}
}
