// Package errcode classifies the errors that are reported to clients and maps them to protocol error codes.
//
// Each [Kind] has a name, a Kafka error code and a native protocol error code. Other packages create errors with
// [New] or [Newf], or implement [Kinder]. The front ends call [Of] to find the code to send. When a particular Kafka
// API or version needs a different code, kafkaproto overrides it.
//
// All values are immutable and safe for concurrent use. The codes come from the Kafka protocol guide and
// docs/reference/native-protocol.md.
package errcode
