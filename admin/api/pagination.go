package api

import (
	"encoding/base64"
	"iter"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Page size limits.
const (
	defaultLimit = 1000
	maxLimit     = 10_000
)

// page holds the pagination parameters of a list request.
type page struct {
	kind  string   // identifies the endpoint; cursors from other endpoints are rejected
	limit int      // maximum number of items
	after []string // the page starts after this key, which need not exist; nil for the first page
}

// parsePage parses the limit and cursor query parameters. parts is the number of components in the endpoint's sort
// key.
func (c *call) parsePage(kind string, parts int) (page, error) {
	query, err := url.ParseQuery(c.request.URL.RawQuery)
	if err != nil {
		return page{}, badRequest("malformed query string")
	}
	p := page{kind: kind, limit: defaultLimit}
	if values := query["limit"]; values != nil {
		n, err := strconv.Atoi(values[0])
		if err != nil || len(values) > 1 || n < 1 || n > maxLimit || strconv.Itoa(n) != values[0] {
			return page{}, badRequest("limit must be a number from 1 to %d", maxLimit)
		}
		p.limit = n
	}
	if values := query["cursor"]; values != nil {
		key, ok := parseCursor(kind, values[0])
		if !ok || len(values) > 1 || len(key) != parts {
			return page{}, badRequest("invalid cursor: pass the next_cursor returned by this endpoint")
		}
		p.after = key
	}
	return p, nil
}

// cursorSeparator separates the components of a cursor. Policy objects may contain any character, so it is a byte
// that never occurs in UTF-8.
const cursorSeparator = "\xff"

// encodeCursor encodes the last key of a page as an opaque cursor.
func encodeCursor(kind string, key []string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(kind + cursorSeparator + strings.Join(key, cursorSeparator)))
}

func parseCursor(kind, cursor string) ([]string, bool) {
	text, err := base64.RawURLEncoding.Strict().DecodeString(cursor)
	if err != nil || strings.ContainsAny(cursor, "\r\n") { // even the strict decoder ignores line breaks
		return nil, false
	}
	parts := strings.Split(string(text), cursorSeparator)
	valid := !slices.ContainsFunc(parts, func(s string) bool { return !utf8.ValidString(s) })
	return parts[1:], valid && parts[0] == kind && len(parts) > 1
}

// lazyItems yields list items one at a time as the response is written. A slow client therefore pins only pointers
// into the image, not the whole encoded response.
type lazyItems iter.Seq[any]

// listing is a streamed response that encodes like apitypes.Page.
type listing struct {
	items      lazyItems
	nextCursor string // "" on the last page
}

// paginate builds a page from the first p.limit values of from, which must be sorted, filtered and positioned after
// the cursor. key returns a value's sort key, and item converts it to its response type.
func paginate[T any](p page, from iter.Seq[T], key func(T) []string, item func(T) any) listing {
	var out listing
	var list []T
	for v := range from {
		if len(list) == p.limit {
			out.nextCursor = encodeCursor(p.kind, key(list[len(list)-1]))
			break
		}
		list = append(list, v)
	}
	out.items = func(yield func(any) bool) {
		for _, v := range list {
			if !yield(item(v)) {
				return
			}
		}
	}
	return out
}

// query returns the value of a query parameter, or "" if it is absent. A repeated parameter is an error.
func (c *call) query(name string) (string, error) {
	values := c.request.URL.Query()[name]
	switch len(values) {
	case 0:
		return "", nil
	case 1:
		return values[0], nil
	default:
		return "", badRequest("query parameter %s must not be repeated", name)
	}
}

// itemsAfter iterates over the elements of list after p's cursor. list must be sorted by name.
func itemsAfter[T any](list []T, p page, name func(T) string) iter.Seq[T] {
	if p.after != nil {
		i, found := slices.BinarySearchFunc(list, p.after[0],
			func(v T, after string) int { return strings.Compare(name(v), after) })
		if found {
			i++
		}
		list = list[i:]
	}
	return slices.Values(list)
}

// filter yields the values for which keep returns true.
func filter[T any](from iter.Seq[T], keep func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		for v := range from {
			if keep(v) && !yield(v) {
				return
			}
		}
	}
}
