package console

import (
	"net/url"
	"slices"
	"strconv"
	"time"
)

// A search stops at any of these limits, and offers to continue.
const (
	searchMatches = 100
	searchBytes   = 1 << 30
	searchTimeout = time.Minute

	searchReadBytes = 1 << 20
	// searchStepMatches is the number of matches after which a search moves on to the next shard.
	searchStepMatches = 10
	progressInterval  = 200 * time.Millisecond
)

// searchProgress reports how much a search has scanned.
type searchProgress struct {
	Matches, Earlier int64 // Matches includes those of the earlier pages
	Scanned          undecodedNotice
	Bytes            int64
	Offsets, Total   int64 // covered, and in the searched range
	Elapsed          time.Duration
	Finished         bool
	Continue         string // URL of the rest of the search, if there is one
	Command          string
	Failure          shardFailure
}

// search scans the shards in turn and sends matches as it finds them. It stops when the browser disconnects.
func search(r *request) error {
	events, err := r.events()
	if err != nil {
		return err
	}
	s, err := r.newSearch()
	if err != nil {
		return err
	}
	started, matches, shown := time.Now(), 0, shownRecords{}
	var reported time.Time
	report := func(finished bool) error {
		p := r.searchProgress(s, int64(matches))
		p.Elapsed, p.Finished, reported = time.Since(started), finished, time.Now()
		p.Command = searchCommand(r, shown, p.Continue == "")
		return events.send("replace", "progress", "progress", p)
	}
	active := slices.Clone(s.cursors)
	for size := int64(0); len(active) > 0 && matches < searchMatches && size < searchBytes &&
		time.Since(started) < searchTimeout; {
		c := active[0]
		if active = active[1:]; s.remaining(c) == 0 {
			continue
		}
		before := c.bytes
		s.step(r.ctx, c, min(searchStepMatches, searchMatches-matches))
		rows := c.rows
		shown.add(rows)
		size, matches, c.rows, active = size+c.bytes-before, matches+len(rows), nil, append(active, c)
		if err = r.ctx.Err(); err == nil && len(rows) > 0 {
			err = events.send("append", "rows", "rows", rows)
		}
		if err == nil && (len(rows) > 0 || time.Since(reported) > progressInterval) {
			err = report(false)
		}
		if err != nil {
			return err
		}
	}
	if err := report(true); err != nil {
		return err
	}
	return events.done()
}

func (r *request) newSearch() (*scanner, error) {
	defer r.limitTime()()
	page, err := r.loadStream("records")
	if err != nil {
		return nil, err
	}
	s, err := r.newScanner(page.Stream)
	if err != nil {
		return nil, err
	}
	s.maxBytes = searchReadBytes
	if s.search, err = r.selection(); err != nil {
		return nil, err
	}
	for _, c := range s.cursors {
		c.span = 256
	}
	return s, nil
}

func (r *request) searchProgress(s *scanner, matches int64) searchProgress {
	p := searchProgress{Failure: s.failure(), Scanned: r.undecodedNotice(tally{})}
	p.Earlier, _ = r.number("found", 0) // a malformed number only affects the total
	p.Matches = p.Earlier + matches
	for _, c := range s.cursors {
		p.Scanned.add(c.scanned)
		p.Bytes += c.bytes
		p.Offsets += max(c.position-c.first, c.first-c.position)
		p.Total += s.remaining(c)
	}
	if p.Total > 0 || len(p.Failure.Shards) > 0 {
		query := r.http.URL.Query()
		query.Set("cursor", s.encodePositions(s.resumePosition))
		query.Set("found", strconv.FormatInt(p.Matches, 10))
		query.Set(topicIDField, r.topicID)
		p.Continue = (&url.URL{Path: s.layout.link, RawQuery: query.Encode()}).String()
	}
	p.Total += p.Offsets
	return p
}
