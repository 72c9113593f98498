// Package testcert generates TLS certificates for tests and benchmarks. It panics if a certificate template is invalid.
package testcert
