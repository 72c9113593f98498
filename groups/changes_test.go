package groups

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func FuzzParseChange(f *testing.F) {
	k := Key{Tenant: "t", Incarnation: 3, Group: "g"}
	f.Add(appendGroupKey(nil, k), appendGroupValue(nil, &groupRecord{Generation: 1}))
	f.Add(appendOffsetKey(nil, k, ids.TopicID{1}, 2), appendOffsetValue(nil, &offset{offset: 7}))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		if c, err := ParseChange(key, value); err == nil && value != nil && !c.Pending &&
			(c.Offset == nil) == (c.Group == nil) {
			t.Errorf("got %+v, want either an offset or a group", c)
		}
	})
}
