// Package fuzz runs every fuzz target of the root module and tracks the total fuzzing time in the ledger.
//
// Each ledger entry includes a hash of the code that was fuzzed, so -target-total can skip targets whose current code
// has had enough time. The seed only labels the run, because Go's fuzzer does not accept one.
package fuzz
