// Package ctl assembles the felixctl command tree and implements the local commands: context, token, completions, man
// and version. The other commands are in one package for each kind of resource, whose exported structs define the
// JSON output.
//
// The end-to-end tests of all commands are in this package, so that only one test binary links the server. One test
// generates the command tables in docs/reference/felixctl.md.
package ctl
