// Package kafkacmd implements the felixctl commands that use the Kafka protocol: topic, group and txn.
// It also provides that protocol to produce and consume.
//
// It uses the unmodified franz-go client, so the commands also work with Apache Kafka. The topic command also
// uses the control API, for streams and settings that Kafka cannot express.
// The exported structs define the JSON output.
package kafkacmd
