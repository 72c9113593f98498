// Package pattern compiles the regular expressions that clients send, in limited time and memory.
package pattern
