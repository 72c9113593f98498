// Package slowlink tests that transfers finish over a link of 2 Mbit/s. Each test moves more data than a fixed
// deadline would allow; see docs/design/slow-links.md.
//
// The tests mostly wait for the link, so they run in parallel, each in a network namespace of its own. They need Linux,
// iproute2, and either root or user namespaces.
package slowlink
