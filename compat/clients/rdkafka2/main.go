// Command rdkafka2 is the test agent for librdkafka 2.x, through confluent-kafka-go v2. See rdkafka1.
package main

import (
	"fmt"
	"os"

	"github.com/felixlog/felix/compat/clients/agent"
)

func main() {
	if err := agent.Serve(os.Stdin, os.Stdout, library{}); err != nil {
		fmt.Fprintln(os.Stderr, "rdkafka2:", err)
		os.Exit(1)
	}
}
