package console

import (
	"bytes"
	"cmp"
	"strconv"
	"time"

	"github.com/felixlog/felix/internal/recordfilter"
)

// excerpt is a copy of the start of a key or value.
type excerpt struct {
	head   []byte
	size   int // as stored
	schema schemaLabel
}

// newExcerpt copies one byte more than limit, so that newPayload can find the start of a split character.
func newExcerpt(b []byte, limit int) excerpt {
	return excerpt{head: bytes.Clone(b[:min(len(b), limit+1)]), size: len(b)}
}

// decodedExcerpt is like newExcerpt, but prefers the JSON form unless a raw view is selected. e may be nil.
func (l rowLayout) decodedExcerpt(raw []byte, e *encoded, limit int) excerpt {
	isRawView := l.view == viewText || l.view == viewHex
	if e == nil {
		// The schema takes most of such a record, and is the same in all of them.
		if inner, ok := recordfilter.ConnectPayload(raw); ok && !isRawView {
			out := newExcerpt(inner, limit)
			out.size, out.schema = len(raw), schemaLabel{Decoded: true, Unwrapped: true}
			return out
		}
		return newExcerpt(raw, limit)
	}
	shown, label := raw, schemaLabel{ID: e.id}
	if !isRawView && !e.failed() {
		shown, label.Decoded = e.decode(), true
	}
	if e.schema != nil {
		label.Format, label.Message = formatNames[e.schema.Type()], e.schema.MessageOf(e.payload)
	}
	label.Error = messageOf(e.err)
	out := newExcerpt(shown, limit)
	out.size, out.schema = len(raw), label
	return out
}

func (e excerpt) payload(view string, limit int) payload {
	p := newPayload(e.head, view, limit)
	if e.schema.Decoded && p.View != viewJSON { // a scalar, or truncated
		p = newPayload(e.head, viewText, limit)
		p.View = viewJSON
	}
	p.Size, p.Schema = e.size, e.schema
	return p
}

// row is a record, truncated for display.
type row struct {
	Shard  int32
	Offset int64 // negative in an in-memory stream
	Time   time.Time
	Error  string // why the record could not be read
	Cells  []cell // one for each column

	layout     rowLayout
	digest     string // identifies a record without an offset
	key, value excerpt
	headers    [][2]excerpt
}

// rowLayout holds what the rows of a page have in common.
type rowLayout struct {
	link    string // of the stream
	topicID string
	view    string
	limit   int // bytes of a value; a key gets a quarter, and so do the headers together
	columns []column
	// choosesColumns makes the fields of an open record buttons.
	choosesColumns bool
}

func (r *request) rowLayout(limit int) rowLayout {
	return rowLayout{
		link: link("streams", r.namespace(), r.path("stream")), topicID: r.topicID, view: r.value("view"), limit: limit,
	}
}

// listLayout returns the layout for the records of the topic's own pages, in which the user can choose columns.
func (r *request) listLayout(limit int) rowLayout {
	l := r.rowLayout(limit)
	l.columns, _ = r.columns() // the list reports the error
	l.choosesColumns = true
	return l
}

func (l rowLayout) newRow(rec *record) row {
	out := row{
		Shard: rec.shard, Offset: rec.offset, Time: rec.time, Error: messageOf(rec.err), layout: l,
		key:   l.decodedExcerpt(rec.key, rec.encodedKey, l.limit/4),
		value: l.decodedExcerpt(rec.value, rec.encodedValue, l.limit),
	}
	for _, h := range rec.headers {
		limit := l.headerLimit(len(rec.headers))
		out.headers = append(out.headers, [2]excerpt{newExcerpt(h.name, limit), newExcerpt(h.value, limit)})
	}
	if len(l.columns) > 0 {
		fields := rec.fields()
		for _, c := range l.columns {
			out.Cells = append(out.Cells, newCell(fields, c))
		}
	}
	return out
}

func (l rowLayout) headerLimit(headers int) int { return max(16, l.limit/4/headers) }

// Key returns the record's key.
func (r row) Key() payload { return r.withFields(r.key.payload("", r.layout.limit/4), "key") }

// Value returns the record's value in the selected view.
func (r row) Value() payload {
	return r.withFields(r.value.payload(r.layout.view, r.layout.limit), "value")
}

func (r row) withFields(p payload, root string) payload {
	if r.layout.choosesColumns {
		nameFields(p.Tokens, root)
	}
	return p
}

// HeaderField returns the field of the header with the given name, or "" if it cannot become a column.
func (r row) HeaderField(name payload) string {
	if !r.layout.choosesColumns || name.Truncated || name.View == viewHex {
		return ""
	}
	return recordfilter.Member("header", name.Text)
}

// Headers returns the names and values of the record's headers.
func (r row) Headers() (out [][2]payload) {
	for _, h := range r.headers {
		limit := r.layout.headerLimit(len(r.headers))
		out = append(out, [2]payload{h[0].payload("", limit), h[1].payload("", limit)})
	}
	return out
}

// Link returns the URL of the record's page or, with "key" or "value", of that download.
func (r row) Link(part ...string) string {
	id := cmp.Or(r.digest, strconv.FormatInt(r.Offset, 10))
	path := joinPath(r.layout.link, append([]string{"records", strconv.Itoa(int(r.Shard)), id}, part...))
	if r.layout.topicID == "" {
		return path
	}
	return path + "?" + topicIDField + "=" + r.layout.topicID
}
