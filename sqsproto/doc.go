// Package sqsproto serves the JSON protocol of Amazon SQS on the listener of the HTTP API. See docs/reference/sqs.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// It only decodes and encodes. Package queue/service has the rules of a queue, and auth/access verifies signatures. It
// opens no connection. Its limits and defaults are those of the service's model, API version 2012-11-05.
//
// # Invariants
//
//   - A request is validated as a whole before anything is stored. The entries of a batch then fail separately.
//   - A receive that may succeed later returns no messages instead of an error.
//   - No signature is logged.
package sqsproto
