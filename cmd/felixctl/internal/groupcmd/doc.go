// Package groupcmd implements the felixctl commands for Kafka's coordinators: group and txn.
package groupcmd
