// Package testcluster holds the fixtures that the tests of several packages build on server/servertest.
//
// Unlike the other packages in internal, it imports the server, so only external test packages can import it.
package testcluster
