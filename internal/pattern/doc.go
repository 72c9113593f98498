// Package pattern matches the regular expressions that clients send, in limited time and memory.
package pattern
