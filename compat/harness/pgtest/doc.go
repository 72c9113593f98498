// Package pgtest runs Debian's PostgreSQL for the duration of a test.
package pgtest
