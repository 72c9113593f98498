package console

import (
	"context"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/recordfilter"
)

const (
	maxColumns = 8
	// cellBytes is how much of a field a column shows.
	cellBytes = 160
)

// fields returns r as filters and columns see it. It decodes the key and the value.
func (r *record) fields() *recordfilter.Record {
	part := func(raw []byte, e *encoded) recordfilter.Part {
		switch {
		case e == nil:
			return recordfilter.Part{Data: raw, Err: r.err}
		case e.failed():
			return recordfilter.Part{Err: e.err}
		default:
			return recordfilter.Part{Data: e.decode()}
		}
	}
	return &recordfilter.Record{
		Key: part(r.key, r.encodedKey), Value: part(r.value, r.encodedValue),
		Header: func(name string) (value []byte) {
			for _, h := range r.headers {
				if string(h.name) == name {
					value = h.value
				}
			}
			return value
		},
	}
}

// selection is the search in a request's query.
type selection struct {
	ctx    context.Context //nolint:containedctx // that of the request
	text   []byte
	filter *recordfilter.Filter
	// undecoded selects the records for which the search has no result, instead of the matches.
	undecoded bool
}

func (r *request) isSearch() bool { return r.raw("q") != "" || r.value("filter") != "" }

func (r *request) selection() (*selection, error) {
	filter, err := recordfilter.Parse(r.raw("filter"))
	if err != nil {
		return nil, invalid("The filter is not valid %s.", err)
	}
	return &selection{
		ctx: r.http.Context(), text: []byte(r.raw("q")), filter: filter, undecoded: r.value("undecoded") != "",
	}, nil
}

// match returns an error if rec might match, but cannot be read or decoded.
func (s *selection) match(rec *record) (bool, error) {
	if rec.err != nil {
		return false, rec.err
	}
	in := func(data []byte) bool { return recordfilter.Contains(data, s.text) }
	inHeader := func(h header) bool { return in(h.name) || in(h.value) }
	// Like felixctl, search the stored bytes only if they have no JSON form.
	inPart := func(raw []byte, e *encoded) bool {
		if decoded := e.decode(); decoded != nil {
			return in(decoded)
		}
		return in(raw)
	}
	hasText := slices.ContainsFunc(rec.headers, inHeader) ||
		inPart(rec.key, rec.encodedKey) || inPart(rec.value, rec.encodedValue)
	switch {
	case hasText && s.filter != nil:
		return s.filter.Match(s.ctx, rec.fields())
	case hasText:
		return true, nil
	case rec.encodedValue.failed():
		return false, rec.encodedValue.err
	case rec.encodedKey.failed():
		return false, rec.encodedKey.err
	}
	return false, nil
}

// tally counts the records that a scan has examined.
type tally struct {
	Records, Undecoded int64
	Reason             string // why one of them could not be decoded
}

// examine counts rec, and reports whether the list shows it. A nil selection shows every record.
func (s *selection) examine(rec *record, t *tally) bool {
	if t.Records++; s == nil {
		return true
	}
	matches, err := s.match(rec)
	if err != nil {
		if t.Undecoded++; t.Reason == "" {
			t.Reason = messageOf(err)
		}
	}
	if s.undecoded {
		return err != nil
	}
	return matches
}

func (t *tally) add(other tally) {
	t.Records, t.Undecoded = t.Records+other.Records, t.Undecoded+other.Undecoded
	if t.Reason == "" {
		t.Reason = other.Reason
	}
}

// undecodedNotice describes the records for which a search has no result.
type undecodedNotice struct {
	tally
	Link string // to the list of these records; empty on that page
}

func (r *request) undecodedNotice(t tally) undecodedNotice {
	notice, query := undecodedNotice{tally: t}, r.http.URL.Query()
	if r.value("undecoded") == "" {
		query.Set("undecoded", "1")
		query.Del("found")
		notice.Link = link("streams", r.namespace(), r.path("stream")) + "?" + query.Encode()
	}
	return notice
}

// column is a field that the list of records shows instead of the value.
type column struct {
	Name  string
	field recordfilter.Field
}

// columns returns the columns in the query.
func (r *request) columns() (list []column, _ error) {
	names := r.http.URL.Query()["column"]
	if len(names) > maxColumns {
		return nil, invalid("A list can have at most %d columns.", maxColumns)
	}
	for _, name := range names {
		field, err := recordfilter.ParseField(name)
		if err != nil {
			return nil, invalid("The column %#.60q is not valid %s.", name, err)
		}
		list = append(list, column{name, field})
	}
	return list, nil
}

// cell is the content of a column in one row.
type cell struct {
	Text  string
	Null  bool
	Error string
}

func newCell(rec *recordfilter.Record, c column) cell {
	v, err := rec.Get(c.field)
	text := v.Text()
	head := cutText([]byte(text[:min(len(text), cellBytes+1)]), cellBytes)
	if len(head) < len(text) {
		head = append(head, "…"...)
	}
	return cell{Text: strings.ToValidUTF8(string(head), "\uFFFD"), Null: v.IsNull(), Error: messageOf(err)}
}

// Columns returns the names of the columns in the query. There are none if one is not valid, which the page reports.
func (v *view) Columns() []column {
	list, _ := v.request.columns()
	return list
}

// WithoutColumn returns the page's URL without the named column.
func (v *view) WithoutColumn(name string) string {
	query := v.request.http.URL.Query()
	query["column"] = slices.DeleteFunc(query["column"], func(c string) bool { return c == name })
	return v.request.http.URL.EscapedPath() + "?" + query.Encode()
}
