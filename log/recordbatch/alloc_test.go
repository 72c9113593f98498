//go:build !race

package recordbatch

import (
	"math"
	"testing"
)

func TestValidateDoesNotAllocate(t *testing.T) {
	batch := mustBuild(t, BuilderOptions{}, jsonRecords(100, 100))
	o := ValidateOptions{
		MaxBatchBytes: 1 << 20, RequireKeys: false, BoundTimestamps: true, Now: 1_700_000_000_000,
		TimestampBeforeMax: math.MaxInt64, TimestampAfterMax: 3_600_000,
	}
	if n := testing.AllocsPerRun(100, func() {
		if _, err := Validate(batch, o); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("uncompressed: %v allocations", n)
	}
	closed := mustBuild(t, BuilderOptions{Codec: CodecLZ4}, jsonRecords(100, 100))
	if n := testing.AllocsPerRun(100, func() {
		if _, err := Validate(closed, o); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("compressed: %v allocations", n)
	}
	h, _ := ParseHeader(batch)
	if n := testing.AllocsPerRun(100, func() {
		it := Records(h, batch[HeaderSize:])
		for it.Next() {
		}
		if it.Err() != nil {
			t.Fatal(it.Err())
		}
	}); n != 0 {
		t.Errorf("iterating: %v allocations", n)
	}
}
