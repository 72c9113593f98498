// Command felixctl is the command-line client for Felix. It connects to a server's native listener, Kafka listener
// and control API. See docs/reference/felixctl.md for usage.
//
// The first interrupt stops the command gracefully. A consume or sub without a stop condition then exits with status
// 0, and any other unfinished command exits with 130. A second interrupt kills the process.
package main
