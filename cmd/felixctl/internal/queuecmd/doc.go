// Package queuecmd implements the felixctl commands for jobs: queue and schedule.
package queuecmd
