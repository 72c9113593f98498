package log

import (
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
)

func TestReserveUseSelectsReplicatedBatches(t *testing.T) {
	for least, values := range map[ReserveUse][][]byte{ReserveForTombstones: {nil, nil}, ReserveForAll: {nil, {}}} {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		for _, v := range values {
			b.Append(0, []byte("k"), v)
		}
		batch, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		h, err := recordbatch.ParseHeader(batch)
		if err != nil {
			t.Fatal(err)
		}
		for use := range ReserveForAll + 1 {
			if got := use.admits(&AppendInput{Batch: batch, Header: h, Origin: OriginReplica}); got != (use >= least) {
				t.Errorf("use %d, values %#v: admitted = %v", use, values, got)
			}
			if use.admits(&AppendInput{Batch: batch, Header: h}) {
				t.Errorf("use %d admits a client's batch", use)
			}
		}
	}
}
