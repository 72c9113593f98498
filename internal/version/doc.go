// Package version holds the version of felix and felixctl.
package version
