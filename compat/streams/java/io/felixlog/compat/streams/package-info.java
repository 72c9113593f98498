/** Small Kafka Streams applications that the tests and benchmarks start, stop and kill. */
package io.felixlog.compat.streams;
