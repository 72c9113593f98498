package cluster

import (
	"errors"
	"strconv"
	"testing"

	"github.com/felixlog/felix/client"
)

func TestWatchCheckerDetectsRepeatedAndSkippedEvents(t *testing.T) {
	deliver := func(keys ...int) (err error) {
		var w watchWorkload
		for _, n := range keys {
			e := client.CacheEvent{Kind: client.CachePut, Shard: watchShardOf(n), Key: strconv.Itoa(n)}
			err = errors.Join(err, w.observe(e))
		}
		return err
	}
	expect(t, deliver(0, 1, 2, 3), "")
	expect(t, deliver(0, 1, 1), `got put "1"`)
	expect(t, deliver(1, 2, 3, 4, 5, 6, 7, 8), "want key 0")
}
