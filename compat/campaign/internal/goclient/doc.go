// Package goclient implements the "client" campaign, which checks that the Go client recovers from server kills
// without help from its caller.
//
// Seven publishers cover all delivery guarantees and synchronous, batched and asynchronous calls. Five subscribers
// must each receive consecutive offsets. Idempotent records must be stored once at their acknowledged offset, records
// reported as not stored must be absent, and each publisher's order must hold within a shard. All clients must resume
// within 30 s of a restart, and no goroutines may leak.
package goclient
