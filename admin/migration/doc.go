// Package migration computes the ACLs that are stored when a cluster finalizes metadata version 4. Before that version,
// permissions on streams and queue groups imply access to Kafka groups and transactional IDs. See
// docs/guides/upgrade.md.
//
// The package changes nothing. Its result and the new version are stored in one command, so a restart cannot separate
// them.
package migration
