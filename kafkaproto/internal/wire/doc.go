// Package wire reads and writes the primitive types of the Kafka protocol and validates untrusted requests.
//
// [Reader] and the Append functions support the allocation-free Produce and Fetch codecs. Their flexible parameter
// selects the compact encodings of KIP-482.
//
// All other requests are decoded by kmsg, which is designed for clients that trust their broker: it loops as often as
// a tag count specifies and expands one-byte elements into large structs. [ScanRequest] must therefore check a request
// first. It rejects counts and lengths that exceed the input and estimates the memory needed for decoding.
package wire
