// Package integration tests tier on whole nodes.
package integration
