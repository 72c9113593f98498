// Package groups checks consumer groups under membership churn and server kills.
//
// Ten groups of up to five franz-go members consume one topic and commit after each poll. They mix static and dynamic
// members, and eager and cooperative assignors. In each round members join, leave, crash or lose their network while
// the server is killed.
//
// Safety: committed offsets and generations never decrease, commits from former members and old generations are
// rejected, every group receives every record, and no offset is committed before it is consumed.
//
// Liveness: within 15 s of the last restart or membership change, every partition has an owner. Within 20 s, every
// member has consumed and committed, or has finished leaving.
package groups
