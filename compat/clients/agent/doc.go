// Package agent defines the protocol between the client tests and their agents. An agent is a program that drives one
// Kafka client library. The Go agents import this package; the Java, Python and Node agents implement the same JSON.
// The package is a separate module without dependencies, so each agent depends only on its own client library.
//
// The driver writes one JSON Request per line to the agent's standard input. The agent writes one JSON Response per
// request to standard output, in order, and exits at EOF. The streaming operations (tail, load and member) also write
// Event lines until they are stopped. Only a Response has the field "done". An agent must send all other output, such
// as library logs, to standard error.
//
// Byte strings are base64-encoded. JSON null decodes to a nil slice and "" to an empty one. The tests rely on this to
// distinguish null from empty keys, values and header values.
package agent
