package log

import (
	"bytes"
	"testing"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestInvalidTransferChangesNothing(t *testing.T) {
	first, corrupt := recordbatch.Empty(0, 2, 3), recordbatch.Empty(2, 2, 3)
	corrupt[30]++
	then := func(b []byte) []Chunk { return []Chunk{{Data: first}, {Data: b}} }
	for name, transfer := range map[string]Transfer{
		"earlier transfer lost": {From: 2, End: 4, CompactedEnd: 9},
		"inner gap":             {End: 5, Chunks: then(recordbatch.Empty(3, 2, 3))},
		"trailing gap":          {End: 5, CompactedEnd: 4, Chunks: then(nil)},
		"overlap":               {End: 3, Chunks: then(recordbatch.Empty(1, 2, 3))},
		"older epoch":           {End: 4, Chunks: then(recordbatch.Empty(2, 2, 2))},
		"checksum":              {End: 4, Chunks: then(corrupt)},
		"incomplete batch":      {End: 4, Chunks: then(corrupt[:40])},
	} {
		l := newEnv(t, vfstest.NewMem()).open()
		if err := l.AppendTransfer(&transfer); err == nil || l.Bounds().End != 0 {
			t.Errorf("%s: error %v, %+v", name, err, l.Bounds())
		}
	}
}

func TestTransferResumesInsideFilledGap(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	mustAppend(t, l, batchSpec{records: 2, epoch: 3})
	if err := l.AppendTransfer(&Transfer{From: 2, End: 9, Chunks: []Chunk{{Data: recordbatch.Empty(0, 9, 3)}}}); err != nil {
		t.Fatal(err)
	}
	if got := mustReadAll(t, l, 2); len(got) != 1 || !bytes.Equal(got[0], recordbatch.Empty(2, 7, 3)) {
		t.Errorf("got batches %x, want one empty batch for [2, 9)", got)
	}
}
