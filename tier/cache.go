package tier

import (
	"cmp"
	"errors"
	"hash/crc32"
	"os"
	"path"
	"slices"
	"sort"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/internal/sorted"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// cacheIdleTime is how long an unused item stays in the cache.
	cacheIdleTime = 10 * time.Minute
	// activeTime is how long after its last use a partly read chunk counts as being read.
	activeTime = 30 * time.Second
	// itemBytes and blockMemory approximate the memory that describes a cached item and one of its blocks.
	itemBytes   = 256
	blockMemory = 24
	// diskFraction keeps the cache to a part of the space that the logs leave free.
	diskFraction = 4
)

// position is an offset in one generation of a shard. The record there never changes.
type position struct {
	shard      ids.ShardID
	generation uint64
	offset     ids.Offset
}

func (p position) at(offset ids.Offset) position { return position{p.shard, p.generation, offset} }

func (p position) less(o position) bool {
	return cmp.Or(p.shard.Compare(o.shard), cmp.Compare(p.generation, o.generation), cmp.Compare(p.offset, o.offset)) < 0
}

// item is a page of a manifest, an index or a chunk in the cache.
type item struct {
	name  string // of the page or the indexed object
	value any    // *page or *index

	chunk *chunk

	memoryBytes, diskBytes int64
	usedAt                 time.Time
	inMemory, onDisk       list.Node[item]
}

// chunk is a verified chunk. Its batches are in a file, or in data if the disk is full.
type chunk struct {
	base    ids.Offset
	end     position
	blocks  []block
	aborted []log.AbortedTransaction
	file    string
	data    []byte

	readAhead atomic.Bool // a read has started the download of the next chunks
	finished  atomic.Bool // a read has reached the end
}

// cache holds downloaded data in two LRU lists, one limited by memory and one by disk space. Its files are never
// synced, and are removed at the next start.
type cache struct {
	fs           vfs.FS
	dir          string
	pool         *buf.Pool
	memory       *budget.Budget
	memoryLimit  int64
	maxDiskBytes int64
	diskFull     func() bool
	nextFile     atomic.Int64

	mu                     sync.Mutex
	named                  map[string]*item
	chunks                 sorted.Tree[*item] // by end position
	inMemory, onDisk       list.List[item]
	memoryBytes, diskBytes int64     // diskBytes includes the files that are being written
	thrashedAt             time.Time // when a chunk that was being read had to be evicted
}

func newCache(opts *Options, memoryLimit int64) *cache {
	less := func(a, b *item) bool { return a.chunk.end.less(b.chunk.end) }
	return &cache{
		fs: opts.FS, dir: opts.CacheDir, pool: opts.Pool, memory: opts.Memory, memoryLimit: memoryLimit,
		maxDiskBytes: opts.CacheBytes, diskFull: opts.DiskFull,
		named: map[string]*item{}, chunks: sorted.NewTree(less),
	}
}

// get returns the page or index that is cached under name, or nil.
func (c *cache) get(name string) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	if it := c.named[name]; it != nil {
		c.touchLocked(it)
		return it.value
	}
	return nil
}

func (c *cache) put(name string, value any, bytes int64) {
	c.add(&item{name: name, value: value, memoryBytes: itemBytes + bytes})
}

// forget removes the item that is cached under name, if any.
func (c *cache) forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if it := c.named[name]; it != nil {
		c.removeLocked(it, nil)
	}
}

// find returns the chunk that contains p, or nil.
func (c *cache) find(p position) *chunk {
	c.mu.Lock()
	defer c.mu.Unlock()
	it := c.nextLocked(p)
	if it == nil || it.chunk.base > p.offset {
		return nil
	}
	c.touchLocked(it)
	return it.chunk
}

// putChunk adds ch with a copy of its batches.
func (c *cache) putChunk(ch *chunk, batches []byte) {
	it := &item{chunk: ch, memoryBytes: itemBytes + int64(blockMemory*len(ch.blocks)+abortedBytes*len(ch.aborted))}
	size := int64(len(batches))
	if !c.diskFull() {
		ch.file = c.reserveFile(size)
		if c.writeFile(ch.file, batches) == nil {
			it.diskBytes = size
		} else {
			c.mu.Lock()
			c.diskBytes -= size
			c.mu.Unlock()
		}
	}
	if it.diskBytes == 0 { // consumers must be able to catch up while the disk is full
		ch.file, ch.data = "", slices.Clone(batches)
		it.memoryBytes += size
	}
	c.add(it)
}

// reserveFile evicts chunks until size more bytes fit, and returns the name of a file for them. That is an evicted
// chunk's if possible, because overwriting pages costs much less than freeing and allocating them.
func (c *cache) reserveFile(size int64) string {
	space, err := vfs.VolumeSpace(c.dir)
	var files []string
	c.mu.Lock()
	limit := c.maxDiskBytes
	if err == nil {
		limit = min(limit, (space.FreeBytes+c.diskBytes)/diskFraction)
	}
	for c.onDisk.Len() > 0 && c.diskBytes+size > limit {
		files = c.removeLocked(c.victimLocked(), files)
	}
	c.diskBytes += size
	c.mu.Unlock()
	if len(files) == 0 {
		return path.Join(c.dir, strconv.FormatInt(c.nextFile.Add(1), 10))
	}
	c.removeFiles(files[1:])
	return files[0]
}

// victimLocked returns the least recently used chunk on disk, but prefers one that no reader is in the middle of.
func (c *cache) victimLocked() *item {
	const maxScanned = 1024
	now, scanned := time.Now(), 0
	for it := range c.onDisk.All() {
		if it.chunk.finished.Load() || now.Sub(it.usedAt) > activeTime {
			return it
		}
		if scanned++; scanned == maxScanned {
			break
		}
	}
	c.thrashedAt = now
	return c.onDisk.Front()
}

// isThrashing reports whether the cache is too small for the chunks that are being read.
func (c *cache) isThrashing() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.thrashedAt.IsZero() && time.Since(c.thrashedAt) < activeTime
}

func (c *cache) writeFile(name string, data []byte) error {
	if err := c.fs.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	f, err := c.fs.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		_, err = f.WriteAt(data, 0)
		err = errors.Join(err, f.Truncate(int64(len(data))), f.Close())
	}
	if err != nil {
		_ = c.fs.Remove(name) // otherwise the next start does
	}
	return err
}

// add inserts it, whose disk space is reserved, and evicts the least recently used items that exceed the memory limit.
// The new item always stays, so that its reader makes progress.
func (c *cache) add(it *item) {
	var files []string
	c.mu.Lock()
	for old := c.conflictLocked(it); old != nil; old = c.conflictLocked(it) {
		files = c.removeLocked(old, files)
	}
	for c.inMemory.Len() > 0 && c.memoryBytes+it.memoryBytes > c.memoryLimit {
		files = c.removeLocked(c.inMemory.Front(), files)
	}
	if it.chunk != nil {
		c.chunks.Set(it)
	} else {
		c.named[it.name] = it
	}
	c.inMemory.PushBack(it, &it.inMemory)
	if it.diskBytes > 0 {
		c.onDisk.PushBack(it, &it.onDisk)
	}
	it.usedAt = time.Now()
	c.memoryBytes += it.memoryBytes
	c.memory.Charge(it.memoryBytes)
	c.mu.Unlock()
	c.removeFiles(files)
}

// conflictLocked returns an item that it must replace, or nil. After a repair, the chunks of different objects may
// overlap, and one could hide another from find.
func (c *cache) conflictLocked(it *item) *item {
	if it.chunk == nil {
		return c.named[it.name]
	}
	if next := c.nextLocked(it.chunk.end.at(it.chunk.base)); next != nil && next.chunk.base < it.chunk.end.offset {
		return next
	}
	return nil
}

// nextLocked returns the first chunk of p's shard and generation that ends after p, or nil.
func (c *cache) nextLocked(p position) (next *item) {
	c.chunks.Ascend(&item{chunk: &chunk{end: p.at(p.offset + 1)}}, func(it *item) bool {
		if it.chunk.end.at(p.offset) == p {
			next = it
		}
		return false
	})
	return next
}

func (c *cache) touchLocked(it *item) {
	it.usedAt = time.Now()
	c.inMemory.MoveToBack(&it.inMemory)
	if it.diskBytes > 0 {
		c.onDisk.MoveToBack(&it.onDisk)
	}
}

// removeLocked removes it, and appends its file to files, which the caller removes after unlocking.
func (c *cache) removeLocked(it *item, files []string) []string {
	if it.chunk != nil {
		c.chunks.Delete(it)
	} else {
		delete(c.named, it.name)
	}
	c.inMemory.Remove(&it.inMemory)
	c.memoryBytes, c.diskBytes = c.memoryBytes-it.memoryBytes, c.diskBytes-it.diskBytes
	c.memory.Release(it.memoryBytes)
	if it.diskBytes > 0 {
		c.onDisk.Remove(&it.onDisk)
		files = append(files, it.chunk.file)
	}
	return files
}

func (c *cache) removeFiles(files []string) {
	for _, name := range files {
		_ = c.fs.Remove(name) // otherwise the next start does
	}
}

// expire removes the items that were last used by the given time. While the disk is full, it removes all files too.
func (c *cache) expire(usedBy time.Time) {
	var files []string
	full := c.diskFull()
	c.mu.Lock()
	for c.inMemory.Len() > 0 && !c.inMemory.Front().usedAt.After(usedBy) {
		files = c.removeLocked(c.inMemory.Front(), files)
	}
	for full && c.onDisk.Len() > 0 {
		files = c.removeLocked(c.onDisk.Front(), files)
	}
	c.mu.Unlock()
	c.removeFiles(files)
}

// drop removes ch. It returns false if ch has been evicted.
func (c *cache) drop(ch *chunk) bool {
	var files []string
	c.mu.Lock()
	it, ok := c.chunks.Get(&item{chunk: ch})
	if ok = ok && it.chunk == ch; ok {
		files = c.removeLocked(it, nil)
	}
	c.mu.Unlock()
	c.removeFiles(files)
	return ok
}

func (c *cache) usedDiskBytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.diskBytes
}

// blocksFrom returns the blocks of ch that end after off.
func (ch *chunk) blocksFrom(off ids.Offset) []block {
	return ch.blocks[sort.Search(len(ch.blocks), func(i int) bool { return ch.blocks[i].end > off }):]
}

// read returns batches of ch as log.Log.Read does, and the offset after them. The caller must release the result.
func (c *cache) read(
	ch *chunk, from, limit ids.Offset, maxBytes int, firstWhole bool,
) (_ log.Chunk, next ids.Offset, err error) {
	blocks, n := ch.blocksFrom(from), 1
	size := int(blocks[0].bytes)
	for ; n < len(blocks) && size < maxBytes; n++ {
		size += int(blocks[n].bytes)
	}
	ref := c.pool.Get(size)
	if err := c.readBlocks(ch, blocks[:n], ref.Bytes()); err != nil {
		ref.Release()
		return log.Chunk{}, from, err
	}
	data, begin, end := ref.Bytes(), 0, 0
	for next = from; end < len(data) && next < ch.end.offset; {
		h, batch, _, _ := recordbatch.Next(data[end:]) // parseChunk has validated it
		batchEnd := ids.Offset(h.NextOffset())
		fits := end-begin+len(batch) <= maxBytes || firstWhole && begin == end
		if batchEnd <= from {
			begin = end + len(batch)
		} else if batchEnd > limit || !fits {
			break
		}
		end, next = end+len(batch), max(next, batchEnd)
	}
	return log.Chunk{Data: data[begin:end:end], Ref: ref}, next, nil
}

// readBlocks fills p with consecutive blocks, and verifies them.
func (c *cache) readBlocks(ch *chunk, blocks []block, p []byte) error {
	if ch.file == "" {
		copy(p, ch.data[blocks[0].pos:])
		return nil
	}
	f, err := c.fs.OpenFile(ch.file, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if _, err := f.ReadAt(p, int64(blocks[0].pos)); err != nil {
		return err
	}
	for _, b := range blocks {
		if crc32.Update(b.before, castagnoli, p[:b.bytes]) != b.after {
			return errCorrupt
		}
		p = p[b.bytes:]
	}
	return nil
}
