package recovery

import (
	"fmt"
	"maps"
	"slices"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// commitKey identifies a committed offset.
type commitKey struct {
	group groups.Key
	shard ids.ShardID
}

// CommitsBeyondEnd describes the committed offsets that exceed their log's end offset. They suggest that the log lost
// its newest records. They are not corrected, because Kafka clients may commit any offset. report must cover all logs,
// and none of them may need a repair.
func (s *State) CommitsBeyondEnd(report *log.Report) ([]string, error) {
	if s.Image == nil || s.member { // a member has only some of the logs
		return nil, nil
	}
	ends := map[ids.ShardID]int64{}
	for i := range report.Shards {
		ends[report.Shards[i].Shard] = int64(report.Shards[i].End)
	}
	found := map[commitKey]string{}
	apply := func(c groups.Change) {
		key := commitKey{c.Key, ids.ShardID{Topic: c.Topic, Partition: c.Partition}}
		delete(found, key)
		if t := s.Image.TopicByID(c.Topic); t != nil && t.Durable && c.Offset != nil && c.Offset.Offset > ends[key.shard] {
			found[key] = fmt.Sprintf("group %q committed offset %d of %s, which ends at %d",
				c.Key.Group, c.Offset.Offset, s.Name(key.shard), ends[key.shard])
		}
	}
	for i := range report.Shards {
		if r := &report.Shards[i]; r.Shard.Topic == metadata.GroupsTopicID {
			if err := r.EachBatch(vfs.OS{}, func(batch []byte) error { return eachChange(batch, apply) }); err != nil {
				return nil, fmt.Errorf("read %s: %w", s.Name(r.Shard), err)
			}
		}
	}
	return slices.Sorted(maps.Values(found)), nil
}

// eachChange calls apply with each record in a batch of the groups topic.
func eachChange(batch []byte, apply func(groups.Change)) error {
	records, err := recordbatch.NewRecordReader(batch, recordbatch.DefaultMaxDecodedBytes)
	if err != nil {
		return err
	}
	defer records.Close()
	for records.Next() {
		c, err := groups.ParseChange(records.Record.Key, records.Record.Value)
		if err != nil {
			return err
		}
		if !c.Opaque {
			apply(c)
		}
	}
	return records.Err()
}
