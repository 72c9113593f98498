package archive

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

func TestChunksFollowTheSpeedOfTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s chunkSizer
		copyAt := func(bytesPerSecond int) (size int) {
			for range 10 {
				var done func(int)
				size, done = s.next(ids.ShardID{})
				done(size)
				time.Sleep(time.Duration(size) * time.Second / time.Duration(bytesPerSecond))
			}
			return size
		}
		for _, c := range []struct{ bytesPerSecond, want int }{
			{60_000, minChunkBytes}, {20_000_000, maxChunkBytes}, {250_000, 1 << 20},
		} {
			if got := copyAt(c.bytesPerSecond); got != c.want {
				t.Errorf("at %d bytes/s, chunks have %d bytes, want %d", c.bytesPerSecond, got, c.want)
			}
		}
	})
}
