// Package archive converts between logs and the messages and objects of package backup, and serves a
// cluster's logs to a backup.
//
// This package may change in any release; see docs/reference/compatibility.md.
package archive
