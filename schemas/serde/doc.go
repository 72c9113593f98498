// Package serde converts records in Confluent's wire format to and from JSON, with schemas from any registry. A key or
// value either starts with a zero byte and a big-endian schema ID of four bytes, or has its schema in a header.
//
// This package may change in any release; see docs/reference/compatibility.md.
package serde
