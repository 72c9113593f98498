// Command bench compares Felix with Apache Kafka, NATS, Redis and ElasticMQ on one machine. See
// docs/benchmarks/method.md.
//
//	bench [flags]                   run scenarios, store their results and update the documentation
//	bench report [results root]     regenerate the documentation from the stored results
//	bench load                      internal: run a client process (package load)
//
// A benchmark consists of scenarios. A scenario keeps one process per server, warms each up to a steady state, runs
// trials that alternate between the servers, and reports medians. Each trial uses a new client. Only the scenarios that
// measure a new process, such as start-up time, start a server for each trial.
package main
