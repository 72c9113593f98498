// Package metadata defines the cluster metadata: the immutable Image, the commands that change it, topic and broker
// configs, and naming rules.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # Images
//
// An Image is one version of the metadata: nodes, tenants, namespaces, topics, caches, access rules and client
// quotas. It never changes after Build, so readers need no lock. Versions are copy-on-write and share unchanged data.
// Creating one topic among ten thousand copies a few kilobytes, and Diff visits only the differences.
//
// A tenant name can be reused after deletion, but the new tenant has a different incarnation number. Code that keeps
// per-tenant state, such as sessions and groups, stores the incarnation and checks it with Image.HasTenant.
//
// # Commands
//
// A Command is a request to the controller's state machine. Package controller encodes, orders and applies commands.
// They are defined here so that the broker can propose them without importing the controller.
//
// # Streams and topics
//
// Topic represents both Kafka topics and native streams. A native stream also has a kind, delivery guarantee and
// routing scheme. It may be in-memory only, and its shard count is fixed. Its retention and consistency are stored
// as ordinary topic config overrides. The default namespace is special only in that Kafka clients omit its prefix;
// package kafkaproto translates those names.
//
// # Invariants
//
//   - Values reachable from an Image are never modified after Build.
//   - Signing key seeds are never exposed by fmt or JSON encoding.
//   - A re-created topic gets a new ID. Leader epochs never decrease for a given topic ID.
//   - Broker IDs and producer IDs are never reused.
//   - Topic.Config depends on node-local defaults and is not replicated, so the state machine must not base decisions
//     on it.
//   - Config overrides are canonicalized but keep their list order. Otherwise declarative tools would see a permanent
//     difference between "delete,compact" and "compact,delete".
//   - The topic index uses a per-process hash seed, so nothing may depend on its iteration order. Listings and
//     snapshots are sorted.
//
// Config names, types, defaults and ranges follow Apache Kafka 4.4. See also KIP-516 (topic IDs) and KIP-1161
// (empty cleanup.policy).
package metadata
