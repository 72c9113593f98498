// Package nativecmd implements the felixctl commands that use the native protocol: pub, sub, topology, inspect and
// bench.
//
// Each command opens its own Conn and closes it on exit. The other exported structs define the JSON output.
package nativecmd
