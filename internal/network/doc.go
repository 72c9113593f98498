// Package network dials host names with separate deadlines for the lookup and the connection. It also lets a test
// replace the operating system's network for a node or a client.
//
// The fake clock of testing/synctest does not advance while a goroutine waits on a real socket, so tests of timeouts
// use package memnet. The replacement travels in the context that starts the node or client, as the hooks of
// net/http/httptrace do, so that it is not part of any public API.
package network
