package server_test

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func TestLargePublishesToManyShardsCompleteWithSmallMemoryBudget(t *testing.T) {
	const shards = 16
	s := servertest.Start(t, servertest.WithSetting("memory_budget_bytes", "134217728"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	config := s.ClientConfig()
	config.Connections = 1
	c, err := client.Connect(ctx, config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	p, err := c.NewPublisher(s.CreateStream("large", shards), client.PublisherOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{200_000, 530_000} {
		var g errgroup.Group
		for shard := range uint32(shards) {
			g.Go(func() error {
				_, err := p.Publish(ctx, client.Record{Shard: &shard, Value: make([]byte, size)})
				return err
			})
		}
		if err := g.Wait(); err != nil {
			t.Fatalf("publish %d bytes per shard: %v", size, err)
		}
	}
}
