// Package clustercmd implements the felixctl commands for operators: cluster, node, controller, shard, placement and
// features.
package clustercmd
