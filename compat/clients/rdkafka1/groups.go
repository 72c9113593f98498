package main

import (
	"context"

	"github.com/confluentinc/confluent-kafka-go/kafka"

	"github.com/felixlog/felix/compat/clients/agent"
)

// groupAdmin returns ErrUnsupported because this version of the library has no group admin API.
func groupAdmin(context.Context, *kafka.AdminClient, agent.Request) (agent.Response, error) {
	return agent.Response{}, agent.ErrUnsupported
}
