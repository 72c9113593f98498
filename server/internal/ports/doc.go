// Package ports finds ports for development nodes, which share a machine with other programs.
package ports
