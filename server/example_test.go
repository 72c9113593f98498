package server_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/server"
)

// This example embeds a node that serves only Kafka, on a free port, and produces a record to it.
func ExampleStart() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "felix")
	if err != nil {
		log.Panic(err)
	}
	defer os.RemoveAll(dir)

	node, err := server.Start(ctx, server.Options{
		DataDir:  dir,
		Settings: map[string]string{"kafka.listen": "127.0.0.1:0", "quic_bind": "", "api_bind": "", "metrics_bind": ""},
	})
	if err != nil {
		log.Panic(err)
	}
	defer func() { fmt.Println("closed:", node.Close(ctx)) }()

	producer, err := kgo.NewClient(kgo.SeedBrokers(node.Addrs().Kafka), kgo.AllowAutoTopicCreation())
	if err != nil {
		log.Panic(err)
	}
	defer producer.Close()
	record, err := producer.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("hello")}).First()
	if err != nil {
		log.Panic(err)
	}
	fmt.Println("offset:", record.Offset)
	// Output:
	// offset: 0
	// closed: <nil>
}
