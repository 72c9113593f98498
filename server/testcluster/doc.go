// Package testcluster holds the fixtures that Felix's own tests build on server/servertest.
//
// It imports the server, so a test of a lower package can use it only from another directory, such as
// tier/integration.
//
// This package may change in any release; see docs/reference/compatibility.md.
package testcluster
