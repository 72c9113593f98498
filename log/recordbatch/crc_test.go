package recordbatch

import (
	"errors"
	"math/rand/v2"
	"testing"
)

func TestIncrementalChecksum(t *testing.T) {
	b := NewBuilder(nil, BuilderOptions{})
	for range 50 {
		b.Append(1, []byte("key"), make([]byte, 100))
	}
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	random := rand.New(rand.NewPCG(3, 4))
	for range 200 {
		var s Checksummer
		for rest := batch; len(rest) > 0; {
			n := 1 + random.IntN(min(len(rest), 1+random.IntN(2000)))
			s.Add(rest[:n])
			rest = rest[n:]
		}
		if s.Sum() != Checksum(batch) {
			t.Fatalf("sum %x, want %x", s.Sum(), Checksum(batch))
		}
	}
	if _, err := Validate(batch, ValidateOptions{HasChecksum: true, Checksum: Checksum(batch)}); err != nil {
		t.Errorf("right sum: %v", err)
	}
	if _, err := Validate(batch, ValidateOptions{HasChecksum: true, Checksum: Checksum(batch) + 1}); !errors.Is(err, ErrCRC) {
		t.Errorf("wrong sum: %v, want ErrCRC", err)
	}
}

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
