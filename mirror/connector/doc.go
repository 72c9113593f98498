// Package connector opens connections to another cluster that speaks the Kafka protocol, with TLS and SASL. Mirrors and
// felixctl share it. It renews the credentials of OAUTHBEARER and AWS_MSK_IAM when a connection needs them, and has no
// goroutine of its own. No error contains a password, key or token.
//
// This package may change in any release; see docs/reference/compatibility.md.
package connector
