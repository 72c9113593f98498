// Package connlimit limits the open connections of a listener, in total and per client IP address.
package connlimit
