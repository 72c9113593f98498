// Package config loads and validates a node's configuration.
//
// One table of settings defines every name, default, range and description. The flags, the --print-config output and
// docs/reference/configuration.md are derived from it. Insecure and secret settings have no key in the configuration
// file, so copying a file to another machine cannot expose that machine.
//
// Development mode applies when no access or cluster setting is configured. It changes
// some defaults so that a node works on loopback without any setup.
package config
