// Package schemas is a schema registry with the REST API of Confluent's. Each tenant has its own subjects and IDs. The
// state of all tenants is a projection of one internal shard; see FORMAT.md and docs/reference/schema-registry.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Any node authenticates a request and relays it to that shard's leader. The leader authenticates it again if the
// sender has a broker-only certificate. Other nodes send the verified identity and no credential. The leader runs
// the request on an immutable snapshot of the tenant's registry, so parsing holds no lock. It then commits the
// resulting records if the registry is unchanged, and otherwise runs the request again.
//
// A Validator lets a broker check the schema IDs of records, and caches the results.
//
// # Invariants
//
//   - Requests are linearizable, and the records of one request are committed together.
//   - A generated ID is above every ID that the tenant has ever had, until an import takes the highest one.
//   - A schema is stored exactly as long as a version has its ID, even a soft-deleted or archived one.
//   - The text of an ID never changes, nor does the schema that one of its references resolves to.
//   - Every reference of a stored schema names a stored version, unless it was already missing when the schema was
//     imported. References between versions form no cycles.
//   - Protobuf texts in which a message has different indexes never get the same ID.
//
// # Locking
//
// The order is a tenant's writer slot, its worker turn, and a worker. A request releases the last two before it waits
// for the writer slot or the projection's lock. It may acquire that lock while it holds the writer slot.
package schemas
