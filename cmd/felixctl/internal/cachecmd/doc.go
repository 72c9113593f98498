// Package cachecmd implements the felixctl commands for caches: cache and counter.
package cachecmd
