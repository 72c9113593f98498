// Package kafkaconn connects felixctl to a Kafka listener, and provides that protocol to produce and consume. It uses
// the unmodified franz-go client, so it also works with Apache Kafka.
package kafkaconn
