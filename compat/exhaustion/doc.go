// Package exhaustion tests the Felix binary while it runs out of disk space, inodes and file descriptors. Acknowledged
// data must survive, and service must resume without a restart. It also sends the most expensive requests of each API,
// and lets one user exhaust each resource that it shares with others.
//
// The tests run only on Linux and only against Felix. Those that mount a tmpfs are skipped without permission to do so.
package exhaustion
