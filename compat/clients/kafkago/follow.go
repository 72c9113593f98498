package main

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/felixlog/felix/compat/clients/agent"
)

// Follow uses Reader as an application does: one for each partition, or one for the group. It keeps the default size
// limits, and shortens MaxWait only because Close waits for the fetch in flight.
func (library) Follow(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	config := kafka.ReaderConfig{
		Brokers: []string{req.Bootstrap}, Topic: req.Topic, Dialer: dialer(), MaxWait: time.Second + roundTrip,
		ErrorLogger: kafka.LoggerFunc(logError),
	}
	config.Dialer.ClientID = cmp.Or(req.Config["client.id"], config.Dialer.ClientID)
	if req.Config["isolation.level"] == "read_committed" {
		config.IsolationLevel = kafka.ReadCommitted
	}
	var wg sync.WaitGroup
	start := func(config kafka.ReaderConfig) {
		wg.Go(func() {
			r := kafka.NewReader(config)
			defer func() { _ = r.Close() }()
			read(ctx, r, func(m kafka.Message) {
				record := toRecord(m)
				emit(agent.Event{Record: &record})
			})
		})
	}
	if req.Group != nil {
		config.GroupID = req.Group.ID
		start(config)
	} else {
		for _, p := range req.Assign {
			config.Partition = int(p)
			start(config)
		}
	}
	wg.Wait()
	return nil
}
