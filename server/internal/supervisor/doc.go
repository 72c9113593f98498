// Package supervisor implements felix cluster. It runs the nodes of a development cluster as child processes. It never
// restarts a node, so that the user can observe the cluster without it.
package supervisor
