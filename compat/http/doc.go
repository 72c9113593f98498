// Package http tests the HTTP API with Confluent's client of its REST proxy, with Schemathesis, and with the workers in
// the guide. Packages queues and tour, and the cluster campaign, have more tests of it.
package http
