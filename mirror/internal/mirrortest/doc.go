// Package mirrortest provides a fake Kafka broker that serves as the source of a mirror in tests.
package mirrortest
