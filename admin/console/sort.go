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

// largestFirst returns the requested page of items in descending order of measure, and the cursor of the next page.
// Equal items keep their order.
func largestFirst[T any](r *request, items []T, measure func(T) int64) (page []T, next string) {
	slices.SortStableFunc(items, func(a, b T) int { return cmp.Compare(measure(b), measure(a)) })
	first, _ := strconv.Atoi(r.value("cursor")) // any other cursor selects the first page
	first = min(max(first, 0), len(items))
	if page = items[first:]; len(page) > pageSize {
		return page[:pageSize], strconv.Itoa(first + pageSize)
	}
	return page, ""
}
