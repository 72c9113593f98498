// Package release deletes the Kafka groups, transactional IDs and queue groups that are charged to one account, and
// lists the account's metadata. See docs/guides/quotas.md. It also lists the schedules that a user has set.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A controller calls the leader of every shard that can have such state. Asking each node instead would miss the shards
// that have no leader. Shards are independent, so a release can succeed in part. Repeating it is safe.
package release
