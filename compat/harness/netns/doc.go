// Package netns simulates hosts with Linux network namespaces on a private bridge.
package netns
