package broker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// Files locates this node's logs on disk and removes those of deleted topics. It is safe for concurrent use.
type Files struct {
	dir     string
	disk    vfs.Disk
	shared  *log.Shared
	orphans prometheus.Gauge
	logger  *zap.Logger

	unknown         sync.Map // set of ids.TopicID: see UnknownTopics
	pendingRemovals sync.Map // set of ids.TopicID: deleted topics whose files could not be removed
}

func (f *Files) topicDir(id ids.TopicID) string { return path.Join(f.dir, id.String()) }

func (f *Files) shardDir(id ids.ShardID) string { return log.ShardDir(f.dir, id) }

// LogDir returns the directory that holds this node's shards.
func (f *Files) LogDir() string { return f.dir }

// DiskSpace returns the total and usable bytes of the volume that holds the shards, or -1, -1 if they are unknown.
func (f *Files) DiskSpace() (total, usable int64) {
	space, err := f.disk.Space(f.dir)
	if errors.Is(err, os.ErrNotExist) { // the first shard creates the directory
		space, err = f.disk.Space(path.Dir(f.dir))
	}
	if err != nil {
		return -1, -1
	}
	return space.TotalBytes, space.FreeBytes
}

// HasLog reports whether a log has files, or had them according to the journal. It does not open the log.
func (f *Files) HasLog(id ids.ShardID) bool {
	if f.shared.Journal.Get(id).Mark > 0 {
		return true
	}
	_, err := f.shared.FS.Stat(f.shardDir(id))
	return !errors.Is(err, os.ErrNotExist)
}

// removeTopic removes a deleted topic's remaining files. After a failure, the next retention pass or the next start
// retries it.
func (f *Files) removeTopic(id ids.TopicID) {
	f.pendingRemovals.Delete(id)
	fs := f.shared.FS
	if err := log.RemoveDir(fs, f.topicDir(id)); err != nil && !errors.Is(err, os.ErrNotExist) {
		f.pendingRemovals.Store(id, nil)
		f.logger.Error("failed to remove files of deleted topic", zap.Stringer("topic_id", id), zap.Error(err))
		return
	}
	if err := f.shared.Journal.DeleteTopic(id); err != nil {
		f.pendingRemovals.Store(id, nil)
		f.logger.Error("failed to remove deleted topic from journal", zap.Stringer("topic_id", id), zap.Error(err))
	}
}

// retryRemovals repeats the calls to removeTopic that failed.
func (f *Files) retryRemovals() {
	for key := range f.pendingRemovals.Range {
		if id, ok := key.(ids.TopicID); ok {
			f.removeTopic(id)
		}
	}
}

// finishRemoval deletes the directory name if it is left over from an interrupted topic deletion. A failure is
// retried at the next start.
func (f *Files) finishRemoval(name string) {
	if !log.IsRemoved(name) {
		return
	}
	if err := f.shared.FS.RemoveAll(path.Join(f.dir, name)); err != nil {
		f.logger.Error("failed to remove files of deleted topic", zap.String("directory", name), zap.Error(err))
	}
}

// handleOrphan handles a topic directory that is not in the metadata. It removes the directory if the topic is known
// to be deleted, and otherwise keeps it and logs a warning.
func (f *Files) handleOrphan(img *metadata.Image, id ids.TopicID) {
	if img.WasDeleted(id) {
		f.removeTopic(id)
		return
	}
	f.orphans.Inc()
	f.unknown.Store(id, nil)
	f.logger.Warn("keeping files of unknown topic", zap.Stringer("topic_id", id))
}

// finishDeletions removes the journal entries that a crash has left after the files of their topic. The redo log would
// take such a log for a missing one, and keep its records.
func (f *Files) finishDeletions(img *metadata.Image) {
	for _, id := range f.shared.Journal.Topics() {
		if img.TopicByID(id) == nil && img.WasDeleted(id) {
			f.removeTopic(id)
		}
	}
}

// UnknownTopics returns the topics whose files were found at startup, although the metadata has never heard of them.
func (f *Files) UnknownTopics() (topics []ids.TopicID) {
	for key := range f.unknown.Range {
		if id, ok := key.(ids.TopicID); ok {
			topics = append(topics, id)
		}
	}
	slices.SortFunc(topics, ids.TopicID.Compare)
	return topics
}

// listShards returns the logs on disk that belong to the topics in img, and handles the other directories. It lists up
// to workers topics concurrently.
func (f *Files) listShards(ctx context.Context, img *metadata.Image, workers int) ([]ids.ShardID, error) {
	topics, err := f.shared.FS.ReadDir(f.dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", f.dir, err)
	}
	shards := make([][]ids.ShardID, len(topics))
	var g errgroup.Group
	g.SetLimit(workers)
	for i, entry := range topics {
		id, err := ids.ParseTopicID(entry.Name)
		if err != nil {
			f.finishRemoval(entry.Name)
			continue // not a topic directory
		}
		if img.TopicByID(id) == nil {
			f.handleOrphan(img, id)
			continue
		}
		g.Go(func() error {
			parts, err := f.shared.FS.ReadDir(f.topicDir(id))
			if err != nil && !errors.Is(err, os.ErrNotExist) { // the topic may have been deleted concurrently
				return fmt.Errorf("list %s: %w", f.topicDir(id), err)
			}
			for _, part := range parts {
				if shard, ok := ids.ParseShardDir(id, part.Name); ok {
					shards[i] = append(shards[i], shard)
				}
			}
			return nil
		})
	}
	if err := errors.Join(g.Wait(), ctx.Err()); err != nil {
		return nil, err
	}
	return slices.Concat(shards...), nil
}
