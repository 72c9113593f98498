// Package recordfilter selects records by the fields of their JSON keys and values, and by their headers. The console,
// felixctl and the search for jobs share it. See docs/reference/filters.md for the language.
//
// The time to evaluate a filter is linear in the size of the record, and a filter has a limited number of comparisons.
package recordfilter
