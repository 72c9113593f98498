package journal

import (
	"slices"
	"testing"
)

func TestPromisesOnlyRise(t *testing.T) {
	j := open(t, newDisk(t), Options{})
	got, err := j.SetPromises([]Promise{
		{shard(1), 9, "a"}, {shard(1), 4, "a"}, {shard(1), 9, "b"}, {shard(1), 9, "a"}, {shard(2), 1, "b"},
	})
	if want := []bool{true, false, false, true, true}; err != nil || !slices.Equal(got, want) || j.syncs != 1 {
		t.Errorf("got %v, %v after %d syncs; want %v after one", got, err, j.syncs, want)
	}
}
