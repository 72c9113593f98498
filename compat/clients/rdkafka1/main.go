// Command rdkafka1 is the test agent for librdkafka 1.9.2, which is bundled with confluent-kafka-go v1.9.2 and still
// widely deployed. See package agent for the protocol.
//
// Two versions of librdkafka cannot be linked into one binary, so rdkafka2 is a separate program. This directory
// holds only the files that differ: compat/install.sh builds it together with the other files of rdkafka2.
package main

import (
	"fmt"
	"os"

	"github.com/felixlog/felix/compat/clients/agent"
)

func main() {
	if err := agent.Serve(os.Stdin, os.Stdout, library{}); err != nil {
		fmt.Fprintln(os.Stderr, "rdkafka1:", err)
		os.Exit(1)
	}
}
