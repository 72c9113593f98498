// Package hostile checks that malicious Kafka connections do not slow down a healthy producer.
//
// Each round measures the producer alone, with 200 valid connections, and with 200 hostile connections at the same
// request rate. The hostile connections send invalid sizes and counts, corrupted requests and batches, compression
// bombs, partial frames and resets.
//
// The median p99 latency with hostile traffic may be 1.1 times that with valid traffic, plus 1 ms. No record may fail
// or be lost, and peak RSS must stay within the memory budget plus a fixed overhead. Run this campaign on an idle
// machine.
package hostile
