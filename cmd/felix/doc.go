// Command felix runs the Felix server and its offline tools:
//   - felix serve runs a node, by default in development mode on loopback.
//   - felix log inspect reports what startup recovery would do to a data directory, without writing.
//   - felix log verify also verifies every checksum.
//   - felix version prints the version.
//
// The exit status is 0 for success, 1 for a failure or forced shutdown, and 2 for invalid arguments or settings. The
// log commands exit with 6 if startup would repair a log, and with 7 if it would reject one or records are damaged.
//
// The first SIGINT or SIGTERM starts a graceful shutdown. Further signals skip the current wait but do not kill the
// process, so the logs are always closed.
package main
