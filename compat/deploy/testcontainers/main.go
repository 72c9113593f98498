package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func main() {
	ctx := context.Background()
	c, err := kafka.Run(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	brokers, err := c.Brokers(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("started default", c.GetContainerID(), brokers[0])
	if _, err := fmt.Scanln(); err != nil {
		log.Fatal(err)
	}
}
