// Command jobqueue publishes three jobs and runs a worker. One succeeds, one succeeds on its second attempt,
// and one becomes a dead letter. With `make run` running, start it from the repository root:
//
//	bin/felixctl topic create jobs --partitions 1
//	go run ./client/examples/jobqueue
package main
