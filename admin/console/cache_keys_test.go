package console

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/client"
)

func TestKeyPageSkipsNoKeyAfterADeletion(t *testing.T) {
	var p keyPage
	for i := range keysPerPage + 1 {
		p.apply(&client.CacheEvent{Kind: client.CachePut, Key: fmt.Sprintf("k%03d", i)})
	}
	omitted := p.NextCursor
	p.apply(&client.CacheEvent{Kind: client.CacheDelete, Key: "k000"})
	p.apply(&client.CacheEvent{Kind: client.CachePut, Key: "z"})
	last := p.Entries[len(p.Entries)-1].Key
	if len(p.Entries) != keysPerPage-1 || last >= omitted || p.NextCursor != omitted {
		t.Errorf("got %d keys up to %s, and the cursor %s, want the cursor %s", len(p.Entries), last, p.NextCursor, omitted)
	}
}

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
