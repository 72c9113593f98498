// Package cli holds the code that all felixctl commands share: settings, context files, output, errors, argument
// validation and the control API client.
//
// Commands follow these conventions:
//   - Flags override environment variables, which override the selected context.
//   - Data goes to standard output. Messages, warnings and errors go to standard error.
//   - JSON output contains at least the information in the corresponding table.
//   - An error carries an exit status and, where possible, suggests a fix.
//
// Each command is marked with the endpoint it uses (see ForServer), and settings are resolved for that endpoint. One
// context can therefore describe all three endpoints. The message methods of App are safe for concurrent use. Their
// lock is a leaf lock.
package cli
