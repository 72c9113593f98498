// Package mirrorcmd implements "felixctl mirror".
package mirrorcmd
