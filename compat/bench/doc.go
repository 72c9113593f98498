// Command bench compares Felix with Apache Kafka, NATS and a minimal QUIC relay on one machine. See
// docs/benchmarks.md for the method.
//
//	bench [flags]    run benchmarks, then write results/<time>.json and the tables in docs/benchmarks.md
//	bench report     regenerate the tables from the stored results
//	bench load       internal: run a client process (package load)
//	bench null       internal: run the null server (package null)
//	bench relay      internal: run the QUIC relay (package relay)
//
// A benchmark consists of scenarios. A scenario runs one workload for several trials, alternating between the
// servers, and reports medians. Each trial uses new server and client processes.
//
// That warm-up is too short for Kafka's JVM, so single-node throughput, CPU and latency comparisons with Kafka are
// never published. The cluster benchmark instead keeps its servers running and warms them up to a steady state.
package main
