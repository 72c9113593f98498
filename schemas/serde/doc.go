// Package serde converts records in Confluent's wire format to and from JSON, with schemas from any registry. A key or
// value either starts with the ID or GUID of its schema, or has it in a header.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Decoder and Encoder are for a program with one user. A server converts for users that it does not trust, so it gives
// each request a Subject, which works within the node's Slots and shares its Cache.
//
// # Locking
//
// The order is a key's turn in the Cache, a slot of Loads, and one of Parsers. The holder of a slot for parsing or
// converting waits for nothing else. Cache.mu is a leaf lock.
package serde
