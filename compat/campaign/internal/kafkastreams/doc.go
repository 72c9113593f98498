// Package kafkastreams implements the "streams" campaign, which injects faults into the word count application of
// compat/streams.
//
// Each round closes or kills the application, adds a second instance, or kills or restarts the server. No word may be
// undercounted. Words from earlier rounds must not be counted again, and a graceful close must cause no duplicates.
// Every ten rounds the campaign checks the changelog and repartition topics and starts a new application.
//
// The seed or -protocol selects the group protocol of Kafka Streams: classic for an even seed, and otherwise streams.
//
// The "streams-eos" and "flink" campaigns run its exactly-once variants, for which no fault may cause a duplicate.
// Successive Flink jobs alternate between the connector's two ways of naming transactions.
package kafkastreams
