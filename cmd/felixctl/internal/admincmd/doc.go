// Package admincmd implements the felixctl commands that use the control API: tenant, namespace, cache, node,
// shard, rbac, key, placement and cluster.
//
// The JSON output consists of the types in package apitypes and the structs exported here.
package admincmd
