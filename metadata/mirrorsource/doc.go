// Package mirrorsource describes how a mirror connects to its source cluster. It is a part of the metadata that
// felixctl and the API's clients also use, so it has no dependencies.
//
// This package may change in any release; see docs/reference/compatibility.md.
package mirrorsource
