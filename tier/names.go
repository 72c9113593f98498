package tier

import (
	"fmt"
	"hash/crc32"
	"net/url"
	"path"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/ids"
)

const (
	recordsSuffix  = ".records"
	manifestSuffix = ".manifest"
)

// layout names the directories of one cluster in the object store.
type layout struct{ clusterID string }

func (l layout) root() string                   { return url.PathEscape(l.clusterID) + "/" }
func (l layout) storeDir() string               { return l.root() + "store/" }
func (l layout) topicDir(id ids.TopicID) string { return l.root() + id.String() + "/" }

func (l layout) shardDir(id ids.ShardID) string {
	return l.topicDir(id.Topic) + strconv.Itoa(int(id.Partition)) + "/"
}

// objectID identifies an object within its shard's directory.
type objectID struct {
	Offset     ids.Offset      // the first offset of records, or the end offset of a manifest
	Epoch      ids.LeaderEpoch // in which the writer's term began
	Generation uint64
	Owner      uint32 // see ownerOf
	Random     uint64
}

// ownerOf returns the tag of the objects that a cluster writes to the store with the given ID. Two restores of one backup
// have the same cluster ID, topics and generations. Each has its own store ID, so neither deletes the other's objects.
func ownerOf(storeID string) uint32 { return crc32.Checksum([]byte(storeID), castagnoli) }

func (o objectID) name(suffix string) string {
	return fmt.Sprintf("%020d-%d-%d-%08x-%016x%s", o.Offset, o.Epoch, o.Generation, o.Owner, o.Random, suffix)
}

// parseName is the inverse of objectID.name. It ignores the directory, and returns false for any other name.
func parseName(name string) (o objectID, suffix string, ok bool) {
	name = path.Base(name)
	suffix = path.Ext(name)
	_, err := fmt.Sscanf(strings.TrimSuffix(name, suffix), "%d-%d-%d-%x-%x",
		&o.Offset, &o.Epoch, &o.Generation, &o.Owner, &o.Random)
	known := suffix == recordsSuffix || suffix == manifestSuffix
	return o, suffix, err == nil && known && o.name(suffix) == name
}

// isTemporary reports whether name is that of an unfinished upload to a directory.
func isTemporary(name string) bool { return strings.HasPrefix(path.Base(name), ".") }
