// Package kafka inspects and changes consumer groups and transactions through the Kafka protocol. felixctl and the
// console both use it, so they report the same lag and plan the same offset resets. It also works with Apache Kafka.
//
// This package may change in any release; see docs/reference/compatibility.md.
package kafka
