package queue

import (
	"testing"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func FuzzApply(f *testing.F) {
	for t, size := range []int{0, 12, 5, 14, 1, 19, 24, 17, 4, 5, 24, 0, 1} {
		f.Add([]byte{byte(t), 0, 0, 0, 0, 0, 0, 0, 0, 'g'}, make([]byte, size))
	}
	f.Add([]byte{2, 0, 0, 0, 0, 0, 0, 0, 64, 'g'}, []byte{0, 0, 0, 0, 0, 0, 0, 5, 2, 1, 0, 5, 0, 0, 0, 1})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		s := New(Options{Host: projectiontest.NewHost(1, true, nil)})
		m := &machine{s: s, topic: new(metadata.Topic), groups: map[string]*group{}}
		if m.Apply(nil, &projection.Record{Key: key, Value: value}) == nil {
			if kind := recordType(key[0]); kind < cursorRecord || kind > localRecord {
				t.Errorf("accepted unknown type %d", kind)
			}
			if err := m.Apply(nil, &projection.Record{Key: key}); err != nil {
				t.Errorf("tombstone: %v", err)
			}
		}
		if m.Stop(nil, nil); m.s.opts.Memory.Used() != 0 {
			t.Errorf("leaked %d bytes", m.s.opts.Memory.Used())
		}
	})
}
