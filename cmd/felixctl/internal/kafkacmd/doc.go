// Package kafkacmd implements the felixctl commands that use the Kafka protocol: topic, group, produce and consume.
//
// It uses the unmodified franz-go client, so the commands also work with Apache Kafka. No command joins a consumer
// group: consume assigns partitions and offsets directly. The exported structs define the JSON output.
package kafkacmd
