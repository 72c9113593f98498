package console

import (
	"cmp"
	"slices"
	"strconv"
	"time"
)

// sortTimeout limits the time to measure all items of a sorted list. The rest of requestTimeout is for its page.
const sortTimeout = 6 * time.Second

// isSorted reports whether the query orders its list by size or lag, instead of by name.
func (r *request) isSorted() bool { return r.value("sort") != "" }

// dropCursor makes the request one for the first page of its list, and reports whether it was for a later page. A list
// calls it if the requested page has no items left, because an empty page would suggest an empty list.
func (r *request) dropCursor() bool {
	if r.raw("cursor") == "" {
		return false
	}
	query := r.http.URL.Query()
	query.Del("cursor")
	r.http.URL.RawQuery = query.Encode()
	r.http.Form.Del("cursor")
	return true
}

// largestFirst returns the requested page of items in descending order of measure, and the cursor of the next page.
// Equal items keep their order.
func largestFirst[T any](r *request, items []T, measure func(T) int64) (page []T, next string) {
	slices.SortStableFunc(items, func(a, b T) int { return cmp.Compare(measure(b), measure(a)) })
	first, _ := strconv.Atoi(r.value("cursor")) // any other cursor selects the first page
	if first < 0 || first >= len(items) {
		first = 0
		r.dropCursor()
	}
	if page = items[first:]; len(page) > pageSize {
		return page[:pageSize], strconv.Itoa(first + pageSize)
	}
	return page, ""
}
