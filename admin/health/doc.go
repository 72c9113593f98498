// Package health describes the problems of a node for its /health probe, and collects those of all nodes for the REST
// API and the mover. It only reads the state of other components.
//
// This package may change in any release; see docs/reference/compatibility.md.
package health
