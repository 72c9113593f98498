// Package memnet is an in-memory network with TCP and UDP sockets, for tests that run on fake time.
//
// [Test] runs a test in a testing/synctest bubble with its own network. Fixtures pass [Context] to the code that
// listens or dials, so the same fixture uses real sockets in other tests.
//
// Fake time advances only while every goroutine of the test waits on a channel, timer, sync.Cond or sync.WaitGroup. A
// test therefore hangs if it needs a timeout while a goroutine spins or waits for a sync.Mutex.
package memnet
