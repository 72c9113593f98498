// Package clients tests real Kafka clients against a server: kcat, franz-go, librdkafka 1.9 and 2.x, the Apache Kafka
// Java clients and tools, confluent-kafka, kafka-python, aiokafka, kafkajs, sarama and kafka-go. PEER selects Felix,
// Apache Kafka or a server address (see package harness). With PEER_NODES=3, all tests run on a cluster, and those that
// restart the server kill each node in turn. TestFailover always starts a cluster of its own.
//
// Each test records its outcome per client under a case name. With CLIENTS_DOCS=1 the outcomes are saved to
// results/<peer>.json, from which package report generates the documentation. If a library cannot run a case (see
// driver.Features), the reason is recorded.
//
// TestCodecMatrix is the central test. Every client produces with every codec, the stored batches must use that
// codec, and every client must read back every other client's records byte for byte. The records compress well, so an
// uncompressed batch means that the client believed the server did not support the codec.
//
// In the group tests, members timestamp each record and assignment change. Merging these events reveals any partition
// with two owners at once. Members that a test kills run as separate processes. The tests fail if the server does not
// advertise JoinGroup.
//
// In the TestClientsRead tests, every client reads a topic whose fetch responses are unusual: it is compacted,
// mirrored, repaired, transactional, tiered or throttled. Each must get exactly the expected records, and then those
// that are written afterwards. These tests add Sarama 1.38, kafka-go's Reader with and without a group, and an
// imitation of brod, the client of Erlang and Elixir. brod itself is not tested. They record no outcomes.
//
// One JVM serves all Java client tests. Each command-line tool runs as a separate process.
package clients
