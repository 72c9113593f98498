// Package kafkaconfig defines the topic and broker configs that Kafka clients can read and change: their names, types,
// defaults and validation. The tables are immutable.
//
// This package may change in any release; see docs/reference/compatibility.md.
package kafkaconfig
