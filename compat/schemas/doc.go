// Package schemas tests the schema registry with the Go, Node, Java and Python clients of other projects.
package schemas
