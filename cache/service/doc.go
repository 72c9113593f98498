// Package service executes cache calls for any front end, on the node that leads the key's shard.
//
// This package may change in any release; see docs/reference/compatibility.md.
package service
