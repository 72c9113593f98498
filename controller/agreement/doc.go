// Package agreement keeps one node's wrong clock or retention settings from deleting data early. A Clock follows the
// majority of the nodes' wall clocks. A Checker updates it, publishes the node's settings, and reports any
// disagreement. The package has no locks.
//
// This package may change in any release; see docs/reference/compatibility.md.
package agreement
