package tier

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	recordsSuffix  = ".records"
	manifestSuffix = ".manifest"
	pageSuffix     = ".page"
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
	Offset     ids.Offset      // the first offset of records or of a page, or the end offset of a manifest
	Epoch      ids.LeaderEpoch // in which the writer's term began
	Generation uint64
	Owner      uint32 // see ownerTags
	Nonce      uint64 // the time of creation in Unix seconds, followed by 32 random bits
}

func newNonce(now time.Time) uint64 { return uint64(now.Unix())<<32 | uint64(rand.Uint32()) }

func (o objectID) created() time.Time { return time.Unix(int64(o.Nonce>>32), 0) }

// ownerTags describes the values of objectID.Owner that a cluster and its earlier histories have used: the checksum of
// the store's ID, plus a takeover number. Two restores of one backup have the same cluster ID, topics and generations.
// Each has its own store ID, so neither deletes the other's objects.
type ownerTags struct{ checksum, takeover uint32 }

func tagsOf(t *metadata.Tiering) ownerTags {
	return ownerTags{crc32.Checksum([]byte(t.StoreID), castagnoli), t.Claim.Takeover}
}

// current returns the tag of new objects.
func (t ownerTags) current() uint32 { return t.checksum + t.takeover }

func (t ownerTags) takeoverOf(o objectID) uint32 { return o.Owner - t.checksum }
func (t ownerTags) has(o objectID) bool          { return t.takeoverOf(o) <= t.takeover }

func (o objectID) name(suffix string) string {
	return fmt.Sprintf("%020d-%d-%d-%08x-%016x%s", o.Offset, o.Epoch, o.Generation, o.Owner, o.Nonce, suffix)
}

// parseName is the inverse of objectID.name. It ignores the directory, and returns false for any other name.
func parseName(name string) (o objectID, suffix string, ok bool) {
	name = path.Base(name)
	suffix = path.Ext(name)
	_, err := fmt.Sscanf(strings.TrimSuffix(name, suffix), "%d-%d-%d-%x-%x",
		&o.Offset, &o.Epoch, &o.Generation, &o.Owner, &o.Nonce)
	known := suffix == recordsSuffix || suffix == manifestSuffix || suffix == pageSuffix
	return o, suffix, err == nil && known && o.name(suffix) == name
}

// isTemporary reports whether name is that of an unfinished upload to a directory.
func isTemporary(name string) bool { return strings.HasPrefix(path.Base(name), ".") }
