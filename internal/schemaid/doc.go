// Package schemaid parses the schema IDs that Confluent's serializers put into records, and names the subjects that a
// topic accepts. See docs/guides/schemas.md.
//
// It never reads the encoded data after an ID. Parsing does not allocate.
package schemaid
