// Package streams runs a Kafka Streams word count (see java/) against a server and verifies the counts.
//
// The test takes the application through a clean restart, a kill with loss of local state, and a server kill. `make
// campaign KIND=streams` injects the same faults at random. PEER selects the server (see package harness).
//
// On three nodes, a windowed variant and a plain Java consumer run across rolling restarts and retention.
//
// With group.protocol=streams (KIP-1071), the tests on three nodes also cover internal topics, interactive queries,
// migrations, permissions, kafka-streams-groups.sh and the programs of Apache Kafka's system tests.
//
// With exactly_once_v2, and for the equivalent Flink job in flink/, a read_committed consumer must see each word's
// count rise by exactly one per occurrence, whatever is killed. Only `make campaign KIND=flink` runs Flink.
//
// With at-least-once processing, the tests check that:
//   - A word's count is never lower than the number of times it was written.
//   - Counts stay exact across clean restarts, with or without local state.
//   - After the application or the server is killed, only words written since the previous Job.Verify may be
//     overcounted. Earlier words were already committed.
//   - The changelog topic is compacted, and its last record for each word holds that word's count.
//   - The repartition topic has unlimited retention, and the application deletes records it has processed (KIP-204).
//
// Notes:
//   - An instance can be removed from its group without being killed, on an overloaded machine or some time after a
//     server restart. App.DirtyCloses detects this, and exact counts are then not required.
//   - Job.Verify waits for the group to commit the end offsets of the input topic and then of the repartition topic.
//     Streams flushes its writes before committing, so no count update is in flight after that.
//   - As in Kafka, if an instance exits without leaving the group, its replacement waits for the 6 s session timeout.
package streams
