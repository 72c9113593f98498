// Package command implements the command line of the felix binary. Programs call server.Main, which supplies the node
// that "felix serve" runs.
//
// This package may change in any release; see docs/reference/compatibility.md.
package command
