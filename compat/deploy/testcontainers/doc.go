// Package testcontainers runs the Go recipe of docs/guides/testing-and-embedding.md. It needs an image named felix and
// Docker's API, which TestImage in the parent directory provides. It is a module of its own because of its dependencies.
package testcontainers
