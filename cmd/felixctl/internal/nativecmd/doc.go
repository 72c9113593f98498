// Package nativecmd implements the felixctl commands that use the native protocol: queue, topology, inspect and
// bench. It also provides that protocol to produce and consume.
//
// Each command opens its own Conn and closes it on exit. The other exported structs define the JSON output.
package nativecmd
