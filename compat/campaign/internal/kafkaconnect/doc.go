// Package kafkaconnect implements the "connect" campaign, in which two Kafka Connect workers copy lines between files
// through topics.
//
// Each round stops or kills workers or the server, or restarts, pauses or recreates connectors. No line may be lost
// or reordered, and graceful operations on workers and connectors must cause no duplicates.
//
// In the "connect-eos" campaign the sources are exactly-once, and no fault may duplicate a line in a topic.
package kafkaconnect
