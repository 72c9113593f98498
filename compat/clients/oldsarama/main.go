// Command oldsarama uses Sarama 1.38 with its default protocol version, which sends requests that Kafka 4 has removed.
//
//	oldsarama ADDRESS TOPIC create
//	oldsarama ADDRESS TOPIC produce VALUE...
//	oldsarama ADDRESS TOPIC consume
//	oldsarama ADDRESS TOPIC follow
//
// consume joins the group that is named after the topic, prints one record's value, commits and leaves.
// follow prints the committed records of all partitions as JSON until it is killed.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/Shopify/sarama"
)

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: oldsarama ADDRESS TOPIC create|produce|consume|follow [VALUE...]")
	}
	addrs, topic := os.Args[1:2], os.Args[2]
	sarama.Logger = log.Default() // a failed commit is only logged
	var err error
	switch command := os.Args[3]; command {
	case "create":
		err = create(addrs, topic)
	case "produce":
		err = produce(addrs, topic, os.Args[4:])
	case "consume":
		err = consume(addrs, topic)
	case "follow":
		err = follow(addrs, topic)
	default:
		err = fmt.Errorf("unknown command %q", command)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func create(addrs []string, topic string) error {
	admin, err := sarama.NewClusterAdmin(addrs, sarama.NewConfig())
	if err != nil {
		return err
	}
	err = admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}, false)
	return errors.Join(err, admin.Close())
}

func produce(addrs []string, topic string, values []string) error {
	producer, err := sarama.NewSyncProducer(addrs, nil)
	if err != nil {
		return err
	}
	var messages []*sarama.ProducerMessage
	for _, v := range values {
		messages = append(messages, &sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(v)})
	}
	return errors.Join(producer.SendMessages(messages), producer.Close())
}

func consume(addrs []string, topic string) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(addrs, topic, config)
	if err != nil {
		return err
	}
	return errors.Join(group.Consume(context.Background(), []string{topic}, printOne{}), group.Close())
}

func follow(addrs []string, topic string) error {
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer, err := sarama.NewConsumer(addrs, config)
	if err != nil {
		return err
	}
	partitions, err := consumer.Partitions(topic)
	if err != nil {
		return err
	}
	messages := make(chan *sarama.ConsumerMessage)
	for _, p := range partitions {
		partition, err := consumer.ConsumePartition(topic, p, sarama.OffsetOldest)
		if err != nil {
			return err
		}
		go func() {
			for m := range partition.Messages() {
				messages <- m
			}
		}()
	}
	out := json.NewEncoder(os.Stdout)
	for {
		m := <-messages
		record := map[string]any{"partition": m.Partition, "offset": m.Offset, "key": m.Key, "value": m.Value}
		if err := out.Encode(record); err != nil {
			return err
		}
	}
}

// printOne is a handler that ends its session after one record.
type printOne struct{}

func (printOne) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printOne) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printOne) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	if message, ok := <-claim.Messages(); ok {
		fmt.Println(string(message.Value))
		session.MarkMessage(message, "")
	}
	return nil
}
