package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/logpos"
)

const (
	// maxMergedShards limits the shards that one page reads. It also limits the length of a cursor.
	maxMergedShards = 1024
	// pageBytes is the amount of data after which a page ends early.
	pageBytes       = 64 << 20
	browseReadBytes = 128 << 10
	// firstSpan is the number of records that a page first reads from each shard.
	firstSpan = 4
)

// topicIDField is the query parameter that ties the offsets of a link to a topic.
const topicIDField = "topic_id"

// Values of the "start" query parameter.
const (
	startNewest = "newest"
	startOldest = "oldest"
	startOffset = "offset"
	startTime   = "time"
)

func recordScreens() []screen {
	const recordPath = streamPath + "/records/{shard}/{id}"
	return []screen{
		{path: streamPath, section: "streams", template: "stream/*", load: loadRecords},
		{path: streamPath + "/search", section: "streams", template: "stream/*", serve: search},
		{path: streamPath + "/tail", section: "streams", template: "stream/*", load: loadTab("tail")},
		{path: streamPath + "/tail/events", section: "streams", template: "stream/*", serve: tail},
		{path: recordPath, section: "streams", template: "stream/*", load: loadRecord},
		{path: recordPath + "/{part}", section: "streams", serve: download(downloadRecord)},
	}
}

// recordList is one page of records.
type recordList struct {
	Rows           []row
	TopicID        string
	Previous, Next string // cursors; empty if there is no such page
	NewestFirst    bool
	Total          int64 // offsets in the selected shards
	IsSearch       bool
	Scanned        undecodedNotice // of an in-memory stream
	Failure        shardFailure
	Error          string // about the query
	Command        string
	CommandNote    string
}

func loadRecords(r *request) (any, error) {
	page, err := r.loadStream("records")
	if err != nil {
		return nil, err
	}
	list := &recordList{IsSearch: r.isSearch()}
	search, searchErr := r.selection()
	_, columnErr := r.columns()
	switch page.Body, err = list, cmp.Or(searchErr, columnErr); {
	case err != nil:
	case !page.Durable:
		err = r.browseMemory(page.Stream, search, list)
		list.Command, list.CommandNote = memoryCommand(r, len(list.Rows))
	case !list.IsSearch: // otherwise, the page connects to the search
		err = r.browse(page.Stream, list)
		list.Command = shownRecords{}.add(list.Rows).commands(r)
	}
	if statusOf(err) == http.StatusBadRequest || statusOf(err) == http.StatusForbidden { // keep the form and the tabs
		list.Error, err = messageOf(err), nil
	}
	return page, err
}

// newScanner returns a scanner at the position that the query selects.
func (r *request) newScanner(stream apitypes.Stream) (*scanner, error) {
	src, err := r.source(stream)
	if err != nil {
		return nil, err
	}
	shards, err := r.selectShards(src)
	if err != nil {
		return nil, err
	}
	initial, err := r.initialPosition(src)
	if err != nil {
		return nil, err
	}
	positions, err := decodePositions(r.value("cursor"))
	if err != nil {
		return nil, err
	}
	s := &scanner{
		request: r, source: src, layout: r.listLayout(previewBytes), maxBytes: browseReadBytes,
		backward: r.newestFirst() != (r.value("back") != ""),
	}
	for i := range shards {
		c := &cursor{shard: &shards[i], first: unknownPosition, span: firstSpan, err: shards[i].Err}
		if i < len(positions) {
			c.first = positions[i]
			c.deleted = c.err == nil && c.first != unknownPosition && c.first < c.shard.Start
		}
		if c.err == nil && c.first == unknownPosition {
			c.first, c.err = initial(c.shard)
		}
		if c.err == nil {
			c.first = min(max(c.first, c.shard.Start), c.shard.End)
		}
		c.position, s.cursors = c.first, append(s.cursors, c)
	}
	return s, nil
}

func (r *request) newestFirst() bool { return cmp.Or(r.value("start"), startNewest) == startNewest }

// selectShards describes the shard that the query names, or all shards.
func (r *request) selectShards(src recordSource) ([]shardState, error) {
	shards, err := src.describe(r.ctx)
	if err != nil {
		return nil, err
	}
	if len(shards) > 0 && statusOf(shards[0].Err) == http.StatusForbidden {
		return nil, shards[0].Err
	}
	if err := r.checkTopicID(shards); err != nil {
		return nil, err
	}
	if r.value("shard") == "" {
		if len(shards) > maxMergedShards {
			return nil, invalid("This topic has more than %s. Select one.", plural(maxMergedShards, "partition"))
		}
		return shards, nil
	}
	shard, err := parseShard(r.value("shard"), len(shards))
	if err != nil {
		return nil, err
	}
	return shards[shard : shard+1], nil
}

// checkTopicID sets r.topicID. It fails if the link was made for another topic of the same name, whose offsets mean
// other records.
func (r *request) checkTopicID(shards []shardState) error {
	if len(shards) > 0 {
		r.topicID = shards[0].topicID
	}
	if linked := r.value(topicIDField); linked != "" && r.topicID != "" && linked != r.topicID {
		return invalid("The topic was deleted and created again since this link was made, so its records are gone.")
	}
	return nil
}

func parseShard(text string, shards int) (int32, error) {
	shard, err := strconv.ParseInt(text, 10, 32)
	if err != nil || shard < 0 || shard >= int64(shards) {
		return 0, invalid("The partition must be a number from 0 to %d.", shards-1)
	}
	return int32(shard), nil
}

// initialPosition returns a function that locates the start of the first page in a shard.
func (r *request) initialPosition(src recordSource) (func(*shardState) (int64, error), error) {
	switch cmp.Or(r.value("start"), startNewest) {
	case startNewest:
		return func(s *shardState) (int64, error) { return s.End, nil }, nil
	case startOldest:
		return func(s *shardState) (int64, error) { return s.Start, nil }, nil
	case startOffset:
		offset, err := r.number("offset", 0)
		return func(*shardState) (int64, error) { return offset, nil }, err
	case startTime:
		ms, err := r.time("time")
		if err != nil {
			return nil, err
		}
		offsets := src.offsetsAt(r.ctx, time.UnixMilli(ms))
		return func(s *shardState) (int64, error) {
			switch {
			case int(s.Shard) >= len(offsets) || offsets[s.Shard] == nil:
				return unknownPosition, unavailable("The time could not be looked up, because the partition's leader is " +
					"unavailable or the object store is slow. Try again.")
			case *offsets[s.Shard] < 0:
				return s.End, nil
			default:
				return *offsets[s.Shard], nil
			}
		}, nil
	default:
		return nil, invalid("The start must be newest, oldest, offset or time.")
	}
}

// browse fills list with the page that the query selects.
func (r *request) browse(stream apitypes.Stream, list *recordList) error {
	s, err := r.newScanner(stream)
	if err != nil {
		return err
	}
	list.Rows, list.Failure, list.NewestFirst = s.merge(r.ctx), s.failure(), r.newestFirst()
	if list.TopicID = r.topicID; errors.Is(r.ctx.Err(), context.Canceled) {
		return r.ctx.Err()
	}
	for _, c := range s.cursors {
		if c.shard.Err != nil {
			continue
		}
		list.Total += c.shard.End - c.shard.Start
		// After a failed read, the next page tries again from the same position.
		if list.Next == "" && (len(c.rows) > 0 || s.remaining(c) > 0 || c.err != nil) {
			list.Next = s.encodePositions(s.resumePosition)
		}
		if list.Previous == "" && (s.backward && c.first < c.shard.End || !s.backward && c.first > c.shard.Start) {
			list.Previous = s.encodePositions(func(c *cursor) int64 { return c.first })
		}
	}
	if r.value("back") != "" {
		slices.Reverse(list.Rows)
		list.Previous, list.Next = list.Next, list.Previous
	}
	return nil
}

// merge returns the next page of records from all shards, ordered by time. The records of a shard stay in offset
// order even if their timestamps are not, so that a cursor is one position per shard.
func (s *scanner) merge(ctx context.Context) (rows []row) {
	fill := func(c *cursor, limit int) {
		for len(c.rows) == 0 && s.remaining(c) > 0 {
			s.step(ctx, c, limit)
		}
	}
	inParallel(s.cursors, func(_ int, c *cursor) { fill(c, firstSpan) })
	for size := int64(0); len(rows) < pageSize && size < pageBytes; {
		var best *cursor
		for _, c := range s.cursors {
			if len(c.rows) > 0 && (best == nil || s.precedes(&c.rows[0], &best.rows[0])) {
				best = c
			}
		}
		if best == nil {
			break
		}
		rows, best.rows = append(rows, best.rows[0]), best.rows[1:]
		if before := best.bytes; len(rows) < pageSize {
			fill(best, pageSize-len(rows))
			size += best.bytes - before
		}
	}
	return rows
}

// precedes orders the rows of different shards. An unreadable record has no time, and must not hold back its shard.
func (s *scanner) precedes(a, b *row) bool {
	if a.Error != "" || b.Error != "" {
		return a.Error != ""
	}
	return a.Time.Before(b.Time) != s.backward
}

// time parses a field that holds a time, and returns it in Unix milliseconds.
func (r *request) time(field string) (int64, error) {
	ms, err := logpos.ParseTime(r.value(field), r.console.opts.Now())
	switch {
	case errors.Is(err, logpos.ErrSeconds):
		return 0, invalid("A number is a time in Unix milliseconds, and this one would be in 1970. Append 000 to Unix " +
			"seconds, or enter a time such as 2026-01-31 12:00 (UTC).")
	case err != nil:
		return 0, invalid("Enter a time such as 2026-01-31 12:00 (UTC), or 15m for 15 minutes ago.")
	}
	return ms, nil
}
