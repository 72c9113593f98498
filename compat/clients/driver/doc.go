// Package driver starts and controls Kafka clients for the client tests and the campaigns.
//
// Every client is driven through the protocol of package agent. Most agents are child processes. Those for franz-go
// and kcat run in-process by default but use the same pipes and JSON, so differences in results come from the clients
// themselves. StartProcess runs any agent as a child process that a test can kill.
//
// A Client runs one operation at a time, and Close stops its process. Child processes also die with their parent
// (Pdeathsig), so that an orphaned JVM cannot starve other tests of memory.
package driver
