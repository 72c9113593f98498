// Package report stores the results of the client tests and renders them as documentation.
//
// A test run with CLIENTS_DOCS=1 saves results/<peer>.json. From these files, `make generate` writes
// compat/clients/RESULTS.md and the client table in docs/reference/kafka-compatibility.md. A test fails if
// either is out of date.
//
// A case that a library cannot run is listed with the reason and does not count as passed. Failures and cases without
// any result are highlighted.
package report
