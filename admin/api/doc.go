// Package api implements the control plane's REST API. It serves reads from the current metadata image and turns
// writes into controller commands. See docs/reference/control-api.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # Request processing
//
// A request is checked in this order, and the first failure determines the response: route, authentication, body
// syntax and types (if the body names the object to authorize), authorization, body values, existence, state. A
// response therefore never reveals whether a resource exists to a caller who may not access it.
//
// # Invariants
//
//   - Each path segment is decoded exactly once and is never joined or cleaned. Segments that could change the route
//     when decoded (a slash, NUL, "." or "..") are rejected.
//   - An unknown tenant and an invalid token get the same response.
//   - Slow clients do not hold worker slots. Body reads are limited per principal and per IP address. A worker slot
//     is acquired after the body arrives and released before the response is written. List items are encoded as they
//     are sent.
//   - Header size, body size, JSON depth, JSON value count, connections and concurrent bodies are all limited.
//   - Responses identify signing keys only by ID. Logs and metrics contain no tokens or key seeds.
//   - A write returns after the change is durable and visible on this node.
//   - The cost of listing a page or creating a resource does not grow with the total number of resources.
//   - The OpenAPI document is generated from the route table. Tests validate every response against it and must
//     exercise every documented status.
//
// # Authorization
//
//   - Assigning a role also grants its inherited policies, so the permission check follows groupings transitively.
//   - Granting or viewing a policy on cluster:* or node:ID requires that same permission plus tenant-wide RBAC scope.
//   - GET and DELETE /v1/tenants/{tenant} are for cluster operators, who belong to a different tenant. Their
//     verification keys are selected by the token's tenant instead of the path.
//
// # Concurrency
//
// Server owns its HTTP servers and their goroutines, and Close stops them. Locks are never nested or held across a
// callback.
package api
