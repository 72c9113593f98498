package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/await"
)

// A live tail is limited by a token bucket, which gains tailRecords per tailInterval and holds tailBurst. An interval
// with more records than tokens shows tailRecords of them, skips the rest without reading them, and marks the gap. The
// cost of a tail therefore does not depend on the rate of the stream.
const (
	tailInterval = 500 * time.Millisecond
	tailRecords  = 20
	tailBurst    = 200 // the list's data-keep must match
)

// tailTokens is the number of records that a tail may show at once.
type tailTokens int64

// spend ends an interval that has shown n records.
func (t *tailTokens) spend(n int) { *t = min(max(*t-tailTokens(n), 0)+tailRecords, tailBurst) }

// tailUpdate is the result of one interval of a live tail.
type tailUpdate struct {
	Rows []row // oldest first, until it is sent
	// GapsBefore and GapsAfter describe the records that are missing on either side of Rows.
	GapsBefore, GapsAfter []string

	Rate    int64 // offsets per second; -1 if unknown
	Sampled bool
	Failure shardFailure

	position string // see tailer.position; empty for an in-memory stream
}

func tail(r *request) error {
	events, err := r.events()
	if err != nil {
		return err
	}
	page, err := r.loadStream("tail")
	if err != nil {
		return err
	}
	send := func(u tailUpdate) error {
		r.schemas.expire(schemaCacheTTL) // the tail of an idle topic must not keep memory that other pages need
		if len(u.Rows)+len(u.GapsBefore)+len(u.GapsAfter) > 0 {
			slices.Reverse(u.Rows)
			// The rows carry the position too, or a connection that is lost after them would repeat them.
			if err := events.render(event{Mode: "prepend", Target: "rows", Position: u.position}, "tail-rows", u); err != nil {
				return err
			}
		}
		return events.render(event{Mode: "replace", Target: "tail-status", Position: u.position}, "tail-status", u)
	}
	if !page.Durable {
		return r.tailMemory(page.Stream, send)
	}
	src, err := r.source(page.Stream)
	if err != nil {
		return err
	}
	t := &tailer{request: r, source: src, tokens: tailBurst}
	if t.topicID, t.next, err = parseTailPosition(r.value("from"), r.value("shard")); err != nil {
		return err
	}
	for ; err == nil; err = await.Sleep(r.ctx, tailInterval) {
		update, err := t.poll()
		if err == nil {
			err = send(update)
		}
		if err != nil {
			return err
		}
	}
	return err
}

// tailer follows the end of a durable stream.
type tailer struct {
	request *request
	source  recordSource
	// next holds the next offset of each selected shard, or unknownPosition. It is nil until a new tail has polled.
	next    []int64
	topicID string // that next belongs to
	tokens  tailTokens
	polled  time.Time
	turn    int // rotates the shards that are sampled
}

// position returns the value of the query parameter "from" with which a tail continues after the latest poll. It has
// the selected shard or "all" with "_" and the topic's ID, and then the elements of t.next, separated by dots.
// records.js depends on that form.
func (t *tailer) position() string {
	parts := []string{cmp.Or(t.request.value("shard"), "all") + "_" + t.topicID}
	for _, offset := range t.next {
		parts = append(parts, strconv.FormatInt(offset, 10))
	}
	return strings.Join(parts, ".")
}

// parseTailPosition is the inverse of tailer.position. It returns nil if text belongs to another selection of shards.
func parseTailPosition(text, shard string) (topicID string, next []int64, _ error) {
	head, offsets, ok := strings.Cut(text, ".")
	selection, topicID, _ := strings.Cut(head, "_")
	if !ok || selection != cmp.Or(shard, "all") {
		return "", nil, nil
	}
	for part := range strings.SplitSeq(offsets, ".") {
		offset, err := strconv.ParseInt(part, 10, 64)
		if err != nil || offset < unknownPosition || len(next) == maxMergedShards {
			return "", nil, invalid("The position in this link is not valid.")
		}
		next = append(next, offset)
	}
	return topicID, next, nil
}

// poll returns the records since the previous call, or a sample of them.
func (t *tailer) poll() (u tailUpdate, _ error) {
	r := t.request
	defer r.limitTime()()
	shards, err := r.selectShards(t.source)
	if err != nil {
		return u, err
	}
	s := &scanner{request: r, source: t.source, layout: r.listLayout(previewBytes), maxBytes: browseReadBytes}
	replaced := t.topicID != "" && r.topicID != "" && t.topicID != r.topicID
	if t.topicID = cmp.Or(r.topicID, t.topicID); replaced {
		t.next = []int64{}
	}
	if s.cursors, u.GapsBefore = t.cursors(shards); replaced {
		u.GapsBefore = append(u.GapsBefore, "The topic was deleted and created again. The rows below are of the old one.")
	}
	total := s.totalRemaining()
	if total > int64(t.tokens) {
		if u.Sampled = !t.polled.IsZero(); u.Sampled {
			t.sample(s)
		} else { // the page has been loaded again, or resumed
			keepLatest(s, tailBurst)
		}
		u.GapsBefore = append(u.GapsBefore, fmt.Sprintf("Skipped about %s, because there were too many to show.",
			plural(total-s.totalRemaining(), "record")))
	}
	u.Rate, t.polled = int64(float64(total)/time.Since(t.polled).Seconds()+0.5), time.Now()
	inParallel(s.cursors, func(_ int, c *cursor) {
		for s.remaining(c) > 0 {
			s.step(r.ctx, c, tailBurst)
		}
	})
	t.next = nil
	for _, c := range s.cursors {
		if statusOf(c.err) == http.StatusForbidden { // a user who may only publish can still describe the shards
			return u, c.err
		}
		// After a failed read, the next poll continues at the same position.
		u.Rows, t.next = append(u.Rows, c.rows...), append(t.next, c.position)
	}
	slices.SortStableFunc(u.Rows, func(a, b row) int { return a.Time.Compare(b.Time) })
	t.tokens.spend(len(u.Rows))
	u.Failure, u.position = s.failure(), t.position()
	return u, nil
}

// cursors returns a cursor for each shard, and describes the records that the tail has missed since the previous poll.
func (t *tailer) cursors(shards []shardState) (cursors []*cursor, gaps []string) {
	var unknown, rewound []int32
	var deleted int64
	for i := range shards {
		s := &shards[i]
		c := &cursor{shard: s, err: s.Err} // a shard that was added is read from offset 0
		if cursors = append(cursors, c); t.next == nil {
			c.position = unknownPosition
		} else if i < len(t.next) {
			c.position = t.next[i]
		}
		switch {
		case s.Err != nil:
		case t.next == nil:
			c.position = s.End
		case c.position == unknownPosition:
			c.position, unknown = s.End, append(unknown, s.Shard)
		case c.position > s.End:
			c.position, rewound = s.Start, append(rewound, s.Shard)
		case c.position < s.Start:
			c.position, deleted = s.Start, deleted+s.Start-c.position
		}
	}
	if len(unknown) > 0 {
		gaps = append(gaps, "Earlier records may be missing, because "+describeShards(unknown)+" could not be read.")
	}
	if len(rewound) > 0 {
		gaps = append(gaps, "Reading "+describeShards(rewound)+" from the start, because the end offset has gone back. "+
			"The topic may have been restored.")
	}
	if deleted > 0 {
		gaps = append(gaps, "Skipped about "+plural(deleted, "deleted record")+".")
	}
	return cursors, gaps
}

func describeShards(shards []int32) string {
	if len(shards) == 1 {
		return fmt.Sprint("partition ", shards[0])
	}
	return plural(int64(len(shards)), "partition")
}

// sample skips all but tailRecords offsets, which are at the end of a few shards.
func (t *tailer) sample(s *scanner) {
	grown := slices.DeleteFunc(slices.Clone(s.cursors), func(c *cursor) bool { return s.remaining(c) == 0 })
	count := min(len(grown), maxParallelShards)
	for i := range grown {
		keep := 0
		if i < count {
			keep = tailRecords / count
		}
		c := grown[(t.turn+i)%len(grown)]
		c.position = max(c.position, c.shard.End-int64(keep))
	}
	t.turn += count
}

// keepLatest skips all but n offsets. Each shard keeps its latest ones, in proportion to those that it has.
func keepLatest(s *scanner, n int64) {
	total := s.totalRemaining()
	for _, c := range s.cursors {
		if remaining := s.remaining(c); remaining > 0 {
			keep := n * remaining / total
			c.position, n, total = c.shard.End-keep, n-keep, total-remaining
		}
	}
}
