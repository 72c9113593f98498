package recordbatch

import (
	"errors"
	"testing"
)

func TestCheckCRCFindsEveryFlippedBit(t *testing.T) {
	b := mustBuild(t, BuilderOptions{}, sampleRecords()[:2])
	for i := offsetOfCRC; i < len(b); i++ {
		for bit := range 8 {
			b[i] ^= 1 << bit
			if err := CheckCRC(b); !errors.Is(err, ErrCRC) {
				t.Fatalf("byte %d bit %d: %v", i, bit, err)
			}
			b[i] ^= 1 << bit
		}
	}
	if err := CheckCRC(b[:60]); !errors.Is(err, ErrShort) {
		t.Errorf("truncated: %v", err)
	}
}
