package recovery

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// expiredTopics collects the restored topics that have outlived their retention. It is safe for concurrent use.
type expiredTopics struct {
	mu   sync.Mutex
	byID map[ids.TopicID]*metadata.Topic
}

// expiresByAge reports whether retention deletes the old records of t. That includes a mirror's copy, whose retention
// applies after a failover, or after an hour without the source.
func expiresByAge(t *metadata.Topic) bool {
	return t.Config.CleanupDelete && t.Config.RetentionMs >= 0 && !t.Internal
}

// check adds t if retention will delete a segment or object whose newest record has the given Unix milliseconds.
func (e *expiredTopics) check(t *metadata.Topic, newestMs int64) {
	if !expiresByAge(t) || newestMs < 0 || time.Now().UnixMilli()-newestMs <= t.Config.RetentionMs {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.byID == nil {
		e.byID = map[ids.TopicID]*metadata.Topic{}
	}
	e.byID[t.ID] = t
}

// checkLog checks the oldest segment of l that has records. Retention deletes only whole segments, oldest first.
func (e *expiredTopics) checkLog(t *metadata.Topic, l *log.Log) error {
	if !expiresByAge(t) {
		return nil
	}
	for s := range l.Segments(l.Bounds().Start) {
		newest, found, err := l.MaxTimestamp(s.End)
		if err != nil {
			return err
		}
		if found {
			e.check(t, newest.Timestamp)
			break
		}
	}
	return nil
}

func (e *expiredTopics) sorted() []*metadata.Topic {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.SortedFunc(maps.Values(e.byID), func(a, b *metadata.Topic) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.FullName(), b.FullName()))
	})
}
