// Package connlimit limits the open connections of a listener, in total and per client IP address.
//
// Anyone can open a connection, so one that has not authenticated does not keep others out. At a limit, a new
// connection evicts the oldest unauthenticated one of the address that has the most. An authenticated connection is
// never evicted. Instead, a user that has its share of the connections cannot authenticate another.
package connlimit
