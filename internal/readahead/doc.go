// Package readahead overlaps the round trips of a list whose parts are read separately and used in order.
package readahead
