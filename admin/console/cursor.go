package console

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"slices"
)

const (
	// maxSpan limits the offsets that one step of a backward scan covers.
	maxSpan = 1 << 24
	// maxStepReads is the number of reads after which a backward step is abandoned and repeated with a smaller span.
	maxStepReads = 8
	// unknownPosition is the position of a shard that has been unavailable since the first page.
	unknownPosition = -1
)

// scanner reads the shards of a stream in one direction.
type scanner struct {
	request  *request
	source   recordSource
	layout   rowLayout
	backward bool
	maxBytes int32      // of one read
	search   *selection // nil selects all records
	cursors  []*cursor
}

// cursor is a scanner's state in one shard. A position lies between two records: position n precedes offset n.
type cursor struct {
	shard    *shardState
	first    int64 // the position at which the scan started
	position int64 // after the records that have been read
	span     int64 // offsets that the next backward step covers
	err      error
	deleted  bool  // the records at which the previous page ended have been deleted since
	rows     []row // read but not yet used, in scan order

	scanned tally
	bytes   int64
}

// remaining returns the number of offsets that c has not scanned yet.
func (s *scanner) remaining(c *cursor) int64 {
	switch {
	case c.err != nil:
		return 0
	case s.backward:
		return max(0, c.position-c.shard.Start)
	default:
		return max(0, c.shard.End-c.position)
	}
}

func (s *scanner) totalRemaining() (total int64) {
	for _, c := range s.cursors {
		total += s.remaining(c)
	}
	return total
}

// step advances c by a limited amount of work, and appends at most limit matching records to c.rows.
func (s *scanner) step(ctx context.Context, c *cursor, limit int) {
	if s.backward {
		s.stepBackward(ctx, c, limit)
		return
	}
	next, size, err := s.request.read(ctx, s.source, c.shard, c.position, s.maxBytes, func(rec *record) bool {
		if rec.offset >= c.shard.End {
			return false
		}
		if s.search.examine(rec, &c.scanned) {
			c.rows, limit = append(c.rows, s.layout.newRow(rec)), limit-1
		}
		return limit > 0
	})
	if err == nil && next == c.position { // the shard's leader has changed and has not committed these offsets yet
		err = errNoLeader
	}
	c.position, c.bytes, c.err = min(next, c.shard.End), c.bytes+int64(size), err
}

// stepBackward reads the span before c.position and keeps its last matches, because logs can only be read forward.
// The span adapts to the size and density of the records.
func (s *scanner) stepBackward(ctx context.Context, c *cursor, limit int) {
	from := max(c.shard.Start, c.position-c.span)
	var rows []row
	var scanned tally
	var before []tally // for each row, the records of the span that precede it
	reads, overflow := 0, false
	for next := from; next < c.position; reads++ {
		if reads == maxStepReads {
			c.span = max(1, (next-from)/2)
			return
		}
		after, size, err := s.request.read(ctx, s.source, c.shard, next, s.maxBytes, func(rec *record) bool {
			if rec.offset >= c.position {
				return false
			}
			if earlier := scanned; s.search.examine(rec, &scanned) {
				rows, before = append(rows, s.layout.newRow(rec)), append(before, earlier)
			}
			if len(rows) > limit {
				rows, before, overflow = rows[1:], before[1:], true
			}
			return rec.offset+1 < c.position
		})
		if err == nil && after == next {
			err = errNoLeader
		}
		if c.bytes, c.err, next = c.bytes+int64(size), err, after; err != nil {
			return
		}
	}
	if overflow { // the next step reads the dropped matches again
		from = rows[0].Offset
		scanned.Records, scanned.Undecoded = scanned.Records-before[0].Records, scanned.Undecoded-before[0].Undecoded
	} else if reads <= 2 {
		c.span = min(4*c.span, maxSpan)
	}
	slices.Reverse(rows)
	c.position, c.rows = from, append(c.rows, rows...)
	c.scanned.add(scanned)
}

// resumePosition returns the position that precedes the unused rows of c.
func (s *scanner) resumePosition(c *cursor) int64 {
	switch {
	case len(c.rows) == 0:
		return c.position
	case s.backward:
		return c.rows[0].Offset + 1
	default:
		return c.rows[0].Offset
	}
}

// encodePositions returns the value of a "cursor" query parameter.
func (s *scanner) encodePositions(position func(*cursor) int64) string {
	var b []byte
	for _, c := range s.cursors {
		b = binary.AppendVarint(b, position(c))
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

func decodePositions(text string) (positions []int64, err error) {
	b, err := base64.RawURLEncoding.DecodeString(text)
	for err == nil && len(b) > 0 {
		position, size := binary.Varint(b)
		if size <= 0 || position < unknownPosition {
			break
		}
		positions, b = append(positions, position), b[size:]
	}
	if err != nil || len(b) > 0 {
		return nil, invalid("The cursor in this link is not valid.")
	}
	return positions, nil
}

// shardFailure describes shards that could not be read.
type shardFailure struct {
	Shards  []int32
	Message string
	Held    int64 // the offsets of the other shards that open transactions hold back
}

func (s *scanner) failure() (f shardFailure) {
	for _, c := range s.cursors {
		if c.shard.Err == nil {
			f.Held += c.shard.Held
		}
		if c.err != nil {
			f.Shards, f.Message = append(f.Shards, c.shard.Shard), messageOf(c.err)
		} else if c.deleted {
			f.Shards, f.Message = append(f.Shards, c.shard.Shard), cmp.Or(f.Message, messageOf(errDeleted))
		}
	}
	return f
}
