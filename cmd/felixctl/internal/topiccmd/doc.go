// Package topiccmd implements the felixctl commands for topics: topic, topology, inspect, bench and cluster config.
//
// The topic command uses Kafka's protocol wherever it suffices, so it also works with Apache Kafka. It uses the control
// API for previews, and for the topics and settings that Kafka cannot express.
package topiccmd
