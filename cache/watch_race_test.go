package cache

import (
	"strconv"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func TestRetainedWatchesThatRaceWithWritersConverge(t *testing.T) {
	const keys = 7
	synctest.Test(t, func(t *testing.T) {
		c, watches := newTable(t, projectiontest.NewLog(), true, 1<<20), make([]*Watch, 8)
		var writers sync.WaitGroup
		for writer := range watches {
			writers.Go(func() {
				for i := range 40 {
					if i == 5*writer {
						watches[writer] = c.watch(WatchRequest{Prefix: true, From: ids.NoOffset, Retained: true})
					}
					c.run(Request{Op: []Op{Put, Put, Delete}[i%3], Key: strconv.Itoa((writer + i) % keys)})
				}
			})
		}
		writers.Wait()
		for _, w := range watches {
			latest, last := map[string]Event{}, ids.NoOffset
			for _, e := range c.drain(w) {
				if e.Offset <= last {
					t.Errorf("offset %d follows %d", e.Offset, last)
				}
				latest[e.Key], last = e, e.Offset
			}
			for i := range keys {
				e, res := latest[strconv.Itoa(i)], c.run(Request{Op: Get, Key: strconv.Itoa(i)})
				if res.Exists != (e.Value != nil) || res.Exists && res.Version != e.Version {
					t.Errorf("key %d is %+v, but its last event is %+v", i, res, e)
				}
			}
		}
	})
}
