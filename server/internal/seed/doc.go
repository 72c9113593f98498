// Package seed creates the metadata that a node's configuration calls for: tenants, internal topics and the first
// administrator. Every step is idempotent, because all nodes run it at each start.
package seed
