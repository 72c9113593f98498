// Package format parses, prints and compares Avro, Protobuf and JSON schemas, and converts records to and from JSON.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// It performs no I/O: references resolve only to the sources passed in and to built-in files. The parsing libraries
// cannot be interrupted, so limits are checked before calling them. Comparisons, decoders and Avro's encoder count
// their steps, and EncodeLimited estimates those of the libraries.
//
// The registry stores digests of the canonical forms. Changing those forms makes stored schemas look new.
package format
