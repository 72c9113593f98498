package native

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// shardID identifies a shard of a stream.
type shardID struct {
	stream string
	shard  int32
}

func (p shardID) String() string { return fmt.Sprintf("%s/%d", p.stream, p.shard) }

// recordID identifies a record by its publisher and its position in that publisher's send order.
type recordID struct {
	publisher int32
	number    int64
}

// noRecord marks an offset that holds no event.
var noRecord = recordID{publisher: -1}

// outcome is the result of a publish as reported to the publisher.
type outcome int8

const (
	outcomeUnknown outcome = iota // no response, or an outcome_unknown error
	outcomeAcked
	outcomeRejected // definitely not stored
)

// recordState holds a record's publish outcome and its location in the log.
type recordState struct {
	outcome outcome
	acked   int64 // acknowledged offset, or -1
	offset  int64 // offset at which the record was read, or -1
	shard   int32
}

// shardLog is a shard's contents from offset 0, as seen by its tail readers.
type shardLog struct {
	records []recordID
	last    map[int32]int64    // highest record number, by publisher
	ahead   map[int64]recordID // by offset: records that other readers saw before the tail readers
}

// checker compares publish outcomes with the events read from durable streams. It does no I/O. Only tail readers
// extend a shardLog, and its entries never change.
type checker struct {
	campaign.Violations

	mu         sync.Mutex
	publishers [][]recordState
	streams    []string // stream name, by publisher
	logs       map[shardID]*shardLog
	confirmed  int64 // records acknowledged
	rejected   int64 // records reported as definitely not stored
	events     int64 // total across all readers
}

func newChecker() *checker {
	return &checker{logs: map[shardID]*shardLog{}}
}

// addPublisher registers a publisher to a stream and returns its ID.
func (c *checker) addPublisher(stream string) int32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.publishers = append(c.publishers, nil)
	c.streams = append(c.streams, stream)
	return int32(len(c.publishers) - 1)
}

// allocateRecords registers a publisher's next n records and returns the number of the first.
func (c *checker) allocateRecords(publisher int32, n int) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := int64(len(c.publishers[publisher]))
	for range n {
		c.publishers[publisher] = append(c.publishers[publisher], recordState{acked: -1, offset: -1})
	}
	return first
}

// recordOutcome records the publish outcome of n records, starting with number first.
func (c *checker) recordOutcome(publisher int32, first int64, n int, f outcome, offset int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range int64(n) {
		r := &c.publishers[publisher][first+i]
		if r.outcome == outcomeAcked {
			// A resent batch must be acknowledged at its original offset.
			if f != outcomeAcked || offset >= 0 && r.acked >= 0 && r.acked != offset+i {
				c.Failf("publisher %d, record %d: acknowledged at %d, but a resend returned %v at %d", publisher,
					first+i, r.acked, f, offset+i)
			}
			continue
		}
		r.outcome = f
		if f == outcomeRejected {
			c.rejected++
		}
		if f == outcomeAcked {
			c.confirmed++
			if offset >= 0 {
				r.acked = offset + i
			} else {
				c.Failf("publisher %d, record %d: acknowledged without an offset on a durable stream", publisher, first+i)
			}
		}
	}
}

// observeInOrder checks an event from a tail reader and appends it to the shard's log if it is new. Offsets that the
// server reported as skipped are marked empty.
func (c *checker) observeInOrder(p shardID, offset int64, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events++
	l := c.logLocked(p)
	if offset < int64(len(l.records)) {
		c.checkSameLocked(p, offset, l.records[offset], value)
		return
	}
	for int64(len(l.records)) < offset {
		l.records = append(l.records, noRecord)
	}
	r, ok := decodeValue(value)
	l.records = append(l.records, r)
	if seen, early := l.ahead[offset]; early {
		delete(l.ahead, offset)
		if seen != r {
			c.Failf("%v offset %d: %v for one reader and %v for another", p, offset, seen, r)
		}
	}
	if !ok || int(r.publisher) >= len(c.publishers) || r.number >= int64(len(c.publishers[r.publisher])) ||
		c.streams[r.publisher] != p.stream {
		c.Failf("%v offset %d: unexpected record %.60q", p, offset, value)
		return
	}
	if last, some := l.last[r.publisher]; some && r.number <= last {
		c.Failf("%v offset %d: record %d of publisher %d comes after its record %d", p, offset, r.number, r.publisher,
			last)
	}
	l.last[r.publisher] = r.number
	f := &c.publishers[r.publisher][r.number]
	if f.offset >= 0 {
		c.Failf("%v offset %d: record %d of publisher %d again, the first is at %d of shard %d", p, offset, r.number,
			r.publisher, f.offset, f.shard)
	}
	f.offset, f.shard = offset, p.shard
}

// observeReplay checks an event from a reader that started at an arbitrary offset and may be ahead of the tail
// readers.
func (c *checker) observeReplay(p shardID, offset int64, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events++
	l := c.logLocked(p)
	if offset < int64(len(l.records)) {
		c.checkSameLocked(p, offset, l.records[offset], value)
		return
	}
	r, _ := decodeValue(value)
	if seen, early := l.ahead[offset]; early && seen != r {
		c.Failf("%v offset %d: %v for one reader and %v for another", p, offset, seen, r)
	}
	l.ahead[offset] = r
}

// logLocked returns the recorded contents of shard p, creating an empty log if necessary.
func (c *checker) logLocked(p shardID) *shardLog {
	l := c.logs[p]
	if l == nil {
		l = &shardLog{last: map[int32]int64{}, ahead: map[int64]recordID{}}
		c.logs[p] = l
	}
	return l
}

// checkSameLocked records a violation unless value is the record have, which another reader saw at this offset.
func (c *checker) checkSameLocked(p shardID, offset int64, have recordID, value []byte) {
	if r, ok := decodeValue(value); !ok || r != have {
		c.Failf("%v offset %d: %v for one reader and %v (%.60q) for another", p, offset, have, r, value)
	}
}

// checkFinal compares all publish outcomes with the logs. Publishers must have stopped and tail readers caught up.
func (c *checker) checkFinal() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for publisher, records := range c.publishers {
		for number, r := range records {
			switch {
			case r.outcome == outcomeAcked && r.offset < 0:
				c.Failf("publisher %d to %s: record %d was acknowledged at %d but never delivered", publisher,
					c.streams[publisher], number, r.acked)
			case r.outcome == outcomeAcked && r.acked != r.offset:
				c.Failf("publisher %d to %s: record %d was acknowledged at %d but read at %d", publisher,
					c.streams[publisher], number, r.acked, r.offset)
			case r.outcome == outcomeRejected && r.offset >= 0:
				c.Failf("publisher %d to %s: record %d was rejected but read at %d", publisher, c.streams[publisher],
					number, r.offset)
			}
		}
	}
	for p, l := range c.logs {
		if len(l.ahead) > 0 {
			c.Failf("%v: %d replayed records never reached a tail reader", p, len(l.ahead))
		}
	}
}

// counts returns the numbers of acknowledged records, rejected records and delivered events.
func (c *checker) counts() (acked, rejected, events int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.confirmed, c.rejected, c.events
}

const valueHeaderBytes = 20

// encodeValue returns a record value that holds the publisher ID, the record number, a checksum and padding.
func encodeValue(publisher int32, number int64, size int) []byte {
	b := make([]byte, max(size, valueHeaderBytes))
	copy(b, "nat1")
	binary.BigEndian.PutUint32(b[4:], uint32(publisher))
	binary.BigEndian.PutUint64(b[8:], uint64(number))
	for i := valueHeaderBytes; i < len(b); i++ {
		b[i] = byte(number) + byte(i)
	}
	binary.BigEndian.PutUint32(b[16:], valueChecksum(b))
	return b
}

func valueChecksum(b []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(b[:16]), crc32.IEEETable, b[valueHeaderBytes:])
}

// decodeValue parses a value from encodeValue and reports whether it is valid.
func decodeValue(b []byte) (recordID, bool) {
	if len(b) < valueHeaderBytes || string(b[:4]) != "nat1" || binary.BigEndian.Uint32(b[16:]) != valueChecksum(b) {
		return noRecord, false
	}
	r := recordID{int32(binary.BigEndian.Uint32(b[4:])), int64(binary.BigEndian.Uint64(b[8:]))}
	return r, r.publisher >= 0 && r.number >= 0
}
