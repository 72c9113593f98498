// Package testhttp is a client of a node's HTTP API for tests. It works on real sockets and under memnet.Test.
package testhttp
