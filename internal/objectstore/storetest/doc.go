// Package storetest provides an in-memory object store with fault injection. It starts no goroutines and holds no lock
// while it waits, so it works under testing/synctest.
package storetest
