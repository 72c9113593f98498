// Package contexts reads the connection settings that felixctl saves and that a development node writes, and keeps a
// saved login fresh. felixctl and the Go client share it, so that both reach the same server. The format is described
// in docs/reference/felixctl.md.
package contexts
