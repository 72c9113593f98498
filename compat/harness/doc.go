// Package harness launches servers and other processes for black-box tests, campaigns and benchmarks, and reads their
// resource usage. It controls Felix only through its command line, environment and ready file. Apache Kafka runs in
// KRaft mode from the jars listed in pom.xml.
//
// Tests and campaigns use [Server], which keeps its addresses across restarts. Benchmarks control start-up themselves
// and use [Command] directly. The kernel kills every launched process if its parent dies. [Cluster] runs several
// nodes of either server on loopback.
//
// The harness reads these environment variables:
//
//	PEER        the server under test: felix (default), kafka, or the host:port of a running server
//	PEER_KIND   set to kafka if the server at host:port is Apache Kafka
//	PEER_LOG    if set, temporary directories and their logs are kept
//	FELIX_BIN   the Felix binary (default bin/felix in the repository)
//	KAFKA_JARS  the directory of Kafka's jars (default: the cache that compat/install.sh fills)
//	WEED_BIN    the SeaweedFS binary of [StartS3] (default: in the same cache)
package harness
