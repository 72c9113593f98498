package recordbatch

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/schemaid"
)

func batchWithSchemaIDs(tb testing.TB, records, valueBytes int) []byte {
	tb.Helper()
	b, value := NewBuilder(nil, BuilderOptions{}), make([]byte, valueBytes)
	value[4] = 1
	for range records {
		b.Append(0, nil, value)
	}
	batch, err := b.Build()
	if err != nil {
		tb.Fatal(err)
	}
	return batch
}

func TestRecordThatDiffersInOnePlaceIsCollected(t *testing.T) {
	usual, other := []byte{0, 0, 0, 0, 1}, []byte{0, 0, 0, 0, 2}
	for name, add := range map[string]func(*Builder){
		"key":    func(b *Builder) { b.Append(0, other, usual) },
		"value":  func(b *Builder) { b.Append(0, usual, other) },
		"header": func(b *Builder) { b.Append(0, usual, usual, RecordHeader{[]byte(schemaid.KeyHeader), other}) },
	} {
		b := NewBuilder(nil, BuilderOptions{})
		b.Append(0, usual, usual)
		b.Append(0, nil, nil)
		add(b)
		batch, err := b.Build()
		var validated, scanned schemaid.Collector
		validated.Reset(true, true)
		scanned.Reset(true, true)
		_, validateErr := Validate(batch, ValidateOptions{SchemaIDs: &validated})
		err = errors.Join(err, validateErr, CollectSchemaIDs(batch, &scanned), validated.Fault.Err, scanned.Fault.Err)
		if got := scanned.Uses; err != nil || !slices.Equal(got, validated.Uses) || len(got) != 3 || got[2].Record != 2 {
			t.Errorf("%s: got %v, %v and %v", name, validated.Uses, got, err)
		}
	}
}

func TestCollectingSchemaIDsRejectsATruncatedBatch(t *testing.T) {
	batch := batchWithSchemaIDs(t, 2, 10)
	for cut, want := range []errcode.Kind{errcode.OK, errcode.InvalidRecord} {
		var c schemaid.Collector
		c.Reset(true, true)
		if err := CollectSchemaIDs(batch[:len(batch)-cut], &c); errcode.Of(err) != want || len(c.Uses) != 1 {
			t.Errorf("without %d bytes: got %v and %v", cut, err, c.Uses)
		}
	}
}

func BenchmarkValidateWithSchemaIDs(b *testing.B) {
	for _, shape := range benchShapes {
		batch := batchWithSchemaIDs(b, shape.count, shape.size)
		for _, c := range []*schemaid.Collector{nil, {}} {
			b.Run(fmt.Sprintf("%s/collect_%t", shape.name, c != nil), func(b *testing.B) {
				b.ReportAllocs()
				b.SetBytes(int64(len(batch)))
				for b.Loop() {
					if c != nil {
						c.Reset(false, true)
					}
					if _, err := Validate(batch, ValidateOptions{SchemaIDs: c}); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
