// Package provision writes the certificates and configuration files of a cluster's nodes, either for separate hosts
// (felix init) or for a development cluster on one machine (felix cluster and package servertest).
package provision
