// Package kafkaconfig defines the topic and broker configs that Kafka clients can read and change: their names, types,
// defaults and validation. The tables are immutable.
package kafkaconfig
