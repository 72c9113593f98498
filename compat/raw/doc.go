// Package raw tests the Kafka wire protocol without a client library. It builds frames, headers and record batches by
// hand or with kmsg and sends them over TCP.
//
// The tests cover normal requests, edge cases that clients depend on, malformed input, and every supported version of
// every API. They run against both Felix and Apache Kafka 4.4.0; PEER selects the server (see package harness).
//
// To add a case, register a Case next to its test. The test summarizes the server's behaviour as a short string and
// passes it to expect. If Felix intentionally differs from Kafka, set WantKafka and give the reason in Why. If the
// case cannot run against Kafka, give the reason in OnlyFelix. Then regenerate CASES.md with "go
// test ./raw -run TestDocsTable -rewrite".
//
// Invariants:
//   - Every response is decoded, re-encoded and compared with the received bytes. Every test therefore catches
//     trailing bytes, a null in place of an empty array, and a tagged field sent with its default value.
//   - Each test creates its own topics, so tests can run in any order and against a server that already has data.
//   - Malformed input is limited to a few requests on at most fifty connections.
//
// ApiVersions responses always use header version 0, even in flexible versions. Tests expect pipelined requests on
// one connection to take effect in order, as they do in Kafka.
//
// See the Apache Kafka protocol guide, KIP-98, KIP-219, KIP-227, KIP-320, KIP-360, KIP-511, KIP-516 and KIP-734.
package raw
