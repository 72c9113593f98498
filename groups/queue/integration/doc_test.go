// Package integration tests groups/queue on whole nodes.
package integration
