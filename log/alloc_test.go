//go:build !race

package log

import (
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
)

// TestHotPathAllocations checks that Append, Read and Available do not allocate in the steady state.
func TestHotPathAllocations(t *testing.T) {
	e := newDiskEnv(t, SyncNone)
	l := e.openAt(t.TempDir()+"/x/0", 0)
	batch, h := batchSpec{size: 600, producer: &recordbatch.Producer{ID: 3}}.build(t)
	owner := e.shared.Pool.Get(len(batch))
	copy(owner.Bytes(), batch)
	in := AppendInput{Batch: owner.Bytes(), Header: h, Owner: owner}
	appendOne := func() {
		if _, err := l.Append(in); err != nil {
			t.Fatal(err)
		}
		in.Header.BaseSequence++
	}
	for range 3000 { // warm up the buffers and queues
		appendOne()
	}
	if n := testing.AllocsPerRun(2000, appendOne); n > 0 {
		t.Errorf("an append allocates %v times", n)
	}
	var chunks []Chunk
	read := func() {
		end := l.Bounds().End
		var n int
		var err error
		chunks, n, err = l.Read(end-1, end, 1<<20, true, chunks[:0])
		if err != nil || n != len(batch) {
			t.Fatal(n, err)
		}
		for _, c := range chunks {
			c.Ref.Release()
		}
	}
	read()
	if n := testing.AllocsPerRun(1000, read); n > 0 {
		t.Errorf("a read of a hot batch allocates %v times", n)
	}
	chunks = make([]Chunk, 0, 16)
	l.shared.Tail.drop(l.tail, -1)
	cold := func() {
		c, n, err := l.Read(0, 50, 8000, true, chunks[:0])
		if err != nil || n == 0 {
			t.Fatal(n, err)
		}
		for _, c := range c {
			c.Ref.Release()
		}
	}
	cold()
	if n := testing.AllocsPerRun(1000, cold); n > 0 {
		t.Errorf("a read from the page cache allocates %v times", n)
	}
	available := func() { l.Available(10, 2000, 1<<20) }
	if n := testing.AllocsPerRun(1000, available); n > 0 {
		t.Errorf("an estimate allocates %v times", n)
	}
	if err := l.Close(false); err != nil {
		t.Fatal(err)
	}
}
