package journal

import (
	"maps"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// Position is a point in the history of a journal. A caller that stores it elsewhere can detect that the journal was
// later truncated or replaced by an older copy.
type Position struct {
	File  uint64
	Bytes int64
}

// Before reports whether p is earlier than q.
func (p Position) Before(q Position) bool {
	return p.File < q.File || p.File == q.File && p.Bytes < q.Bytes
}

// Synced returns a position that survives any crash. It may be called after Close.
func (j *Journal) Synced() Position {
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.writing {
		j.idle.Wait()
	}
	if j.failed != nil {
		return Position{} // the current file's directory entry may not be durable
	}
	return Position{File: j.seq, Bytes: j.synced}
}

// Topics returns the topics that have an entry, in unspecified order.
func (j *Journal) Topics() []ids.TopicID {
	j.mu.Lock()
	defer j.mu.Unlock()
	topics := map[ids.TopicID]bool{}
	for shard := range j.st.shards {
		topics[shard.Topic] = true
	}
	return slices.Collect(maps.Keys(topics))
}

// Shards returns the shards that have an entry, in unspecified order.
func (v *View) Shards() []ids.ShardID { return slices.Collect(maps.Keys(v.st.shards)) }
