// Package recordio implements produce and consume: flags, the choice of protocol, input parsing, output formats,
// acknowledgement tracking and outage warnings. Packages kafkaconn and nativeconn each provide a Protocol.
package recordio
