package console

import (
	"testing"

	"github.com/felixlog/felix/client"
)

func TestChangeBufferKeepsTheNewestChanges(t *testing.T) {
	var b changeBuffer
	for i := range int64(1000) {
		b.add(&client.CacheEvent{Kind: client.CachePut, Version: i}, "")
	}
	changes, status := b.take()
	if len(changes) != watchRows || changes[0].Version != 999 || status != (watchStatus{Seen: 1000, Omitted: 1000 - watchRows}) {
		t.Errorf("got %d changes from version %d, and %+v", len(changes), changes[0].Version, status)
	}
}
