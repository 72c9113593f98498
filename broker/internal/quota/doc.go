// Package quota implements the broker's rate limits.
//
// [Tenants] enforces the per-tenant publish rates in the node's configuration. [Clients] enforces Kafka client quotas,
// which are stored in the cluster metadata. Both apply to a Kafka producer, and the longer throttle time wins.
//
// The package only computes throttle times; its callers delay or reject requests. Its locks are leaf locks.
package quota
