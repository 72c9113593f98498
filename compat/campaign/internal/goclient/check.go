package goclient

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// guarantee is a publisher's delivery guarantee. Its values match client.Guarantee.
type guarantee int

// With atLeastOnce, a whole batch may be stored several times in a row.
const (
	exactlyOnce guarantee = iota
	atLeastOnce
	atMostOnce
)

// recordID identifies a record by its publisher and its position in that publisher's send order.
type recordID struct {
	publisher int
	number    int64
}

// encodeValue returns a record value that contains r, padded to size bytes.
func encodeValue(r recordID, size int) []byte {
	head := fmt.Sprintf("%d %d ", r.publisher, r.number)
	return append([]byte(head), strings.Repeat("x", max(size-len(head), 0))...)
}

func decodeValue(b []byte) (recordID, error) {
	words := strings.SplitN(string(b), " ", 3)
	if len(words) != 3 {
		return recordID{}, fmt.Errorf("unexpected record %.40q", b)
	}
	publisher, err := strconv.Atoi(words[0])
	if err != nil {
		return recordID{}, err
	}
	number, err := strconv.ParseInt(words[1], 10, 64)
	return recordID{publisher, number}, err
}

// shardID identifies a shard of a stream.
type shardID struct {
	stream string
	shard  uint32
}

// shardLog is a shard's contents as seen by subscribers. Its offsets have no gaps, because the campaign uses one node
// and no compaction.
type shardLog struct {
	hashes []uint64              // hash of the value at each offset
	orders map[int]*publishOrder // by publisher
}

// publishOrder checks the order of one publisher's records in a shard.
type publishOrder struct {
	numbers []int64 // distinct record numbers seen, ascending
	at      int     // index in numbers after the last record seen
}

// next reports whether number may follow the records seen so far. If repeats is set, a complete suffix of those
// records may appear again, as when a batch is retried.
func (o *publishOrder) next(number int64, repeats bool) bool {
	newest := o.at == len(o.numbers)
	switch {
	case !newest && number == o.numbers[o.at]:
		o.at++
		return true
	case newest && (o.at == 0 || number > o.numbers[o.at-1]):
		o.numbers, o.at = append(o.numbers, number), o.at+1
		return true
	case !repeats:
		return false
	}
	i, known := slices.BinarySearch(o.numbers, number)
	if known {
		o.at = i + 1
	}
	return known && newest
}

// recordState holds a record's publish outcome and its location in the log.
type recordState struct {
	completed bool // acknowledged, or failed
	acked     bool
	unknown   bool // failed, and may have been stored
	shard     shardID
	offset    int64
	seen      int   // number of copies in the log
	seenAt    int64 // offset of the first copy
	seenIn    shardID
}

// checker compares publish outcomes with the events that subscribers received. It does no I/O.
type checker struct {
	campaign.Violations

	mu      sync.Mutex
	kinds   []guarantee
	records map[recordID]*recordState
	shards  map[shardID]*shardLog

	acked, unknown, rejected, repeated, events int64
}

func newChecker() *checker {
	return &checker{records: map[recordID]*recordState{}, shards: map[shardID]*shardLog{}}
}

// addPublisher registers a publisher and returns its ID.
func (c *checker) addPublisher(k guarantee) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kinds = append(c.kinds, k)
	return len(c.kinds) - 1
}

// recordLocked returns the state of record r, creating it if necessary.
func (c *checker) recordLocked(r recordID) *recordState {
	f := c.records[r]
	if f == nil {
		f = &recordState{}
		c.records[r] = f
	}
	return f
}

// acknowledge records a successful publish.
func (c *checker) acknowledge(r recordID, at shardID, offset int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.recordLocked(r)
	if f.completed {
		c.Failf("%v: completed twice", r)
	}
	f.completed, f.acked, f.shard, f.offset = true, true, at, offset
	c.acked++
	c.compareLocked(r, f)
}

// fail records a failed publish. unknown means that the record may still have been stored.
func (c *checker) fail(r recordID, unknown bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.recordLocked(r)
	if f.completed {
		c.Failf("%v: completed twice", r)
	}
	f.completed, f.unknown = true, unknown
	if unknown {
		c.unknown++
	} else {
		c.rejected++
	}
	if c.kinds[r.publisher] != atMostOnce {
		c.Failf("%v: a retrying publisher gave up: %v", r, err)
	}
	c.compareLocked(r, f)
}

// compareLocked compares a record's publish outcome with the log, once both are known.
func (c *checker) compareLocked(r recordID, f *recordState) {
	if !f.completed || f.seen == 0 {
		return
	}
	switch {
	case f.acked && c.kinds[r.publisher] != atLeastOnce && (f.seenAt != f.offset || f.seenIn != f.shard):
		c.Failf("%v: acknowledged at %v offset %d, but found at %v offset %d", r, f.shard, f.offset, f.seenIn, f.seenAt)
	case !f.acked && !f.unknown:
		c.Failf("%v: failed as not stored, but found at %v offset %d", r, f.seenIn, f.seenAt)
	}
}

// observe checks an event from a subscriber that reads a shard in order. All subscribers must see the same value at
// each offset.
func (c *checker) observe(at shardID, offset int64, value []byte) {
	h := fnv.New64a()
	_, _ = h.Write(value)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events++
	s := c.shards[at]
	if s == nil {
		s = &shardLog{orders: map[int]*publishOrder{}}
		c.shards[at] = s
	}
	switch {
	case offset < int64(len(s.hashes)):
		if s.hashes[offset] != h.Sum64() {
			c.Failf("%v offset %d: two subscribers got different records", at, offset)
		}
	case offset > int64(len(s.hashes)):
		c.Failf("%v offset %d: gap starting at offset %d", at, offset, len(s.hashes))
	default:
		s.hashes = append(s.hashes, h.Sum64())
		c.checkNewRecordLocked(at, s, offset, value)
	}
}

// checkNewRecordLocked checks the record at a newly seen offset for reordering and duplication.
func (c *checker) checkNewRecordLocked(at shardID, s *shardLog, offset int64, value []byte) {
	r, err := decodeValue(value)
	if err != nil || r.publisher < 0 || r.publisher >= len(c.kinds) {
		c.Failf("%v offset %d: %.40q: %v", at, offset, value, err)
		return
	}
	order := s.orders[r.publisher]
	if order == nil {
		order = &publishOrder{}
		s.orders[r.publisher] = order
	}
	f := c.recordLocked(r)
	f.seen++
	last := order.at - 1
	switch repeats := c.kinds[r.publisher] == atLeastOnce; {
	case !order.next(r.number, repeats):
		c.Failf("%v offset %d: record %d of publisher %d after %d", at, offset, r.number, r.publisher,
			order.numbers[last])
	case f.seen > 1 && !repeats:
		c.Failf("%v offset %d: record %d of publisher %d is stored %d times", at, offset, r.number, r.publisher, f.seen)
	case f.seen > 1:
		c.repeated++
	}
	if f.seen == 1 {
		f.seenAt, f.seenIn = offset, at
		c.compareLocked(r, f)
	}
}

// checkFinal verifies that every publish completed and that every acknowledged record was delivered.
func (c *checker) checkFinal(sent []int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for publisher, n := range sent {
		for number := range n {
			r := recordID{publisher, number}
			switch f := c.records[r]; {
			case f == nil || !f.completed:
				c.Failf("%v: publish never completed", r)
			case f.acked && f.seen == 0:
				c.Failf("%v: acknowledged at %v offset %d, but never delivered", r, f.shard, f.offset)
			}
		}
	}
}

// offsetTracker checks that a subscriber receives consecutive offsets from each shard.
type offsetTracker struct{ next map[shardID]int64 }

// step checks the next event. A shard's first event may have any offset.
func (c *offsetTracker) step(at shardID, offset, skipped int64) error {
	if c.next == nil {
		c.next = map[shardID]int64{}
	}
	if want, some := c.next[at]; some && offset-skipped != want {
		return fmt.Errorf("%v: got offset %d (%d skipped), want %d", at, offset, skipped, want)
	}
	if skipped != 0 {
		return fmt.Errorf("%v offset %d: %d offsets skipped, want none on a single node", at, offset, skipped)
	}
	c.next[at] = offset + 1
	return nil
}
