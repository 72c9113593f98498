/**
 * Test agent for the Apache Kafka Java clients. The Go package compat/clients/agent documents the protocol.
 *
 * <p>This agent adds three operations: "java.admin" runs a series of admin calls, "java.bulk" produces many records
 * with default settings, and "java.split" produces an oversized batch.
 */
package io.felixlog.compat;
