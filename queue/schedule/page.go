package schedule

import (
	"fmt"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// A mirror copies a topic's schedules in pages of changes. FORMAT.md has their encoding.

const (
	pageFormat = 1
	// MaxPageBytes limits PageQuery.MaxBytes, and its sum in one request.
	MaxPageBytes = 1 << 20
	// MaxPageQueries limits the queries in one request.
	MaxPageQueries = 200
	// PageOverheadBytes is the most by which a page exceeds PageQuery.MaxBytes.
	PageOverheadBytes = MaxRecordBytes + 4<<10
)

var (
	errInvalidPage  = errcode.New(errcode.InvalidRequest, "malformed page of a topic's schedules")
	errInvalidQuery = errcode.New(errcode.InvalidRequest, "malformed query for a topic's schedules")
)

// Checkpoint describes how much of a topic's schedules a copy has. The zero value means nothing.
type Checkpoint struct {
	Journal int64 // journal.id
	Version int64 // the copy has the journal's changes up to this one
}

// PageQuery asks for the page that follows a checkpoint.
type PageQuery struct {
	Topic ids.TopicID
	Since Checkpoint
	// MaxBytes is the size at which the page ends. With 0 it has no entries, but shows whether anything has changed.
	MaxBytes int
	// Pauses asks for the fields of metadata version 4, such as pauses and keys, which release 0.4.0 cannot decode.
	Pauses bool
}

const queryLayout = "%d.%d.%d.%d"

// Text encodes q without Topic and Pauses.
func (q PageQuery) Text() string {
	return fmt.Sprintf(queryLayout, pageFormat, q.MaxBytes, q.Since.Journal, q.Since.Version)
}

// ParsePageQuery is the inverse of PageQuery.Text.
func ParsePageQuery(topic ids.TopicID, text string) (PageQuery, error) {
	const maxTextBytes = 64
	if len(text) > maxTextBytes {
		return PageQuery{}, errInvalidQuery
	}
	q := PageQuery{Topic: topic}
	_, err := fmt.Sscanf(text, queryLayout, new(int), &q.MaxBytes, &q.Since.Journal, &q.Since.Version)
	// The comparison rejects another format, and any text that Sscanf has ignored.
	if err != nil || q.Text() != text || !q.isValid() {
		return PageQuery{}, errInvalidQuery
	}
	return q, nil
}

func (q PageQuery) isValid() bool { return 0 <= q.MaxBytes && q.MaxBytes <= MaxPageBytes }

// Page holds committed changes of a topic's schedules, without their authors.
type Page struct {
	Topic    ids.TopicID // on the source
	Since    Checkpoint  // what a copy must have; zero if the page starts a new copy
	Next     Checkpoint  // what it has afterwards; zero if the topic has no schedules
	Complete bool        // it then has all schedules

	mark    ids.Offset // the schedules' progress covers the ticks below it in partition 0
	entries []pageEntry
}

// pageEntry is the change of one schedule.
type pageEntry struct {
	kind     entryKind
	name     string
	def      *stored // for wholeEntry
	progress progress
}

type entryKind int64

const (
	deletionEntry entryKind = iota
	progressEntry
	wholeEntry
)

// needsVersion4 reports whether e has a field that release 0.4.0 cannot decode.
func (e *pageEntry) needsVersion4() bool {
	return e.progress.isExtended() || e.def != nil && (e.def.pause != 0 || e.def.Key != "")
}

// downgrade removes those fields.
func (e *pageEntry) downgrade() {
	p := &e.progress
	if e.def.pause.isManual() && p.nextMs != 0 {
		p.nextMs, p.offset = maxAtMs, ids.NoOffset // the copy must not tick after a failover
	}
	if p.partition != 0 {
		p.offset = ids.NoOffset // the copy would look for the tick in partition 0
	}
	p.partition, p.wall, e.def.pause, e.def.Key = 0, 0, 0, ""
}

func (e *pageEntry) encode(dst []byte) []byte {
	dst = appendText(appendNumber(dst, int64(e.kind)), e.name)
	if e.kind != deletionEntry {
		dst = e.progress.encode(dst)
	}
	if e.kind == wholeEntry {
		// The author means nothing in another cluster, and the mirror's user need not know it.
		dst = (&stored{Definition: e.def.Definition, copied: true, pause: e.def.pause}).encode(dst)
	}
	return dst
}

// encodeHeader returns the start of a page, which its entries follow.
func (p *Page) encodeHeader() []byte {
	var complete int64
	if p.Complete {
		complete = 1
	}
	b := appendBytes(appendNumber(nil, pageFormat), p.Topic[:])
	for _, n := range []int64{complete, p.Since.Journal, p.Since.Version, p.Next.Journal, p.Next.Version, int64(p.mark)} {
		b = appendNumber(b, n)
	}
	return b
}

// DecodePage validates and decodes a page from another cluster.
func DecodePage(b []byte) (*Page, error) {
	d := decoder{rest: b, failed: len(b) > MaxPageBytes+PageOverheadBytes}
	d.number(pageFormat, pageFormat)
	topic := d.view()
	if len(topic) != len(ids.TopicID{}) {
		return nil, errInvalidPage
	}
	checkpoint := func() Checkpoint { return Checkpoint{d.number(0, maxNumber), d.number(0, maxNumber)} }
	p := &Page{
		Topic: ids.TopicID(topic), Complete: d.number(0, 1) == 1, Since: checkpoint(), Next: checkpoint(), mark: d.offset(),
	}
	for !d.failed && len(d.rest) > 0 {
		e := pageEntry{kind: entryKind(d.number(0, int64(wholeEntry))), name: d.text()}
		if e.kind != deletionEntry {
			e.progress = d.progress()
		}
		if e.kind == wholeEntry {
			// Another cluster must not choose who is charged here.
			e.def = d.definition(e.name)
			e.def.author, e.def.copied = Author{}, true
		}
		p.entries, d.failed = append(p.entries, e), d.failed || CheckName(e.name) != nil
	}
	if d.failed {
		return nil, errInvalidPage
	}
	return p, nil
}
