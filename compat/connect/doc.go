// Package connect tests Kafka Connect against a server by copying lines from one file to another through a topic.
//
// The tests run a standalone worker and a two-worker distributed cluster in which one worker is killed. `make
// campaign KIND=connect` injects random faults into the same cluster. PEER selects the server (see package harness).
//
// Delivery is at-least-once, except in `make campaign KIND=connect-eos`. The tests check that:
//   - No line is lost. Each line in the sink file is either the next in sequence or a duplicate.
//   - Clean stops, pauses and restarts of workers, connectors and tasks cause no duplicates.
//   - The internal config, offset and status topics are compacted, and a killed worker recovers its state from them.
//
// More tests run applications built on Connect: MirrorMaker 2 migrates from Apache Kafka and back, as described in
// docs/guides/mirrormaker.md, and Debezium captures changes from PostgreSQL. TestConnectGuide runs
// docs/guides/connect.md against three nodes with TLS. It requires Linux, curl and jq.
//
// Notes:
//   - A worker restarts on a new port, so a status that names the worker always refers to its current process.
//   - Without exactly-once, Connect's producers are not idempotent and keep one request in flight. A server crash can
//     duplicate lines but cannot reorder them.
//   - Lines are ASCII because the file source counts characters but resumes at that byte position.
//   - The file source commits its position every offset.flush.interval.ms and on a clean stop.
package connect
