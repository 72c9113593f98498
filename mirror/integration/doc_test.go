// Package integration tests mirror on whole nodes.
package integration
