// Package httpserver holds what the HTTP listeners for applications have in common: limits for slow clients, the rule
// against web pages, reading a body within a memory budget, and a shutdown within a deadline.
package httpserver
