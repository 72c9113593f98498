package console

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
)

// protocolKafka is a value of the publish form's "protocol" field. The protocols map keys to shards differently.
const protocolKafka = "Kafka"

// publishValue returns the value to publish. Browsers send the line breaks of a text area as CRLF.
func publishValue(r *request) string { return r.textArea("value") }

func headerLines(r *request) (lines []string) {
	for line := range strings.Lines(r.value("headers")) {
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

func publishCommand(r *request) command {
	c := felixctl("produce").arg(streamName(r))
	if r.value("protocol") == protocolKafka {
		c = c.flag("partition", r.value("shard"))
		for _, line := range headerLines(r) {
			c = c.flag("header", line)
		}
	}
	c = c.flag("key", r.raw("key"))
	switch value := publishValue(r); {
	case value == "":
		return c.flag("file", "/dev/null").on("whole", true)
	case len(value) > previewBytes:
		return c.flag("file", "FILE").on("whole", true)
	default:
		return c.arg(value)
	}
}

func publish(r *request) (outcome, error) {
	page, err := r.loadStream("publish")
	if err != nil {
		return outcome{}, err
	}
	var key []byte
	if r.raw("key") != "" {
		key = []byte(r.raw("key"))
	}
	send := r.publishNative
	if r.value("protocol") == protocolKafka {
		send = r.produce
	}
	ack, err := send(page, key, []byte(publishValue(r)))
	if ack.Offset == client.NoOffset {
		return outcome{message: fmt.Sprintf("Published a record to shard %d.", ack.Shard), next: page.Link}, err
	}
	return outcome{
		message: fmt.Sprintf("Published a record to shard %d at offset %d.", ack.Shard, ack.Offset), next: page.Link,
	}, err
}

func (r *request) publishNative(page *streamPage, key, value []byte) (client.Ack, error) {
	native, err := r.nativeFor(auth.KafkaWrite, nativeName(page.Stream))
	if err != nil {
		return client.Ack{}, err
	}
	opts := client.PublisherOptions{DeliveryTimeout: requestTimeout, AckOnCommit: true}
	if !page.Durable {
		opts.Guarantee = client.AtMostOnce
	}
	publisher, err := native.NewPublisher(nativeName(page.Stream), opts)
	if err != nil {
		return client.Ack{}, err
	}
	defer func() { _ = publisher.Close(r.ctx) }() // Publish reports the outcome
	return publisher.Publish(r.ctx, client.Record{Key: key, Value: value})
}

// produce uses a new client, because closing it is the only way to stop the retries of an idempotent producer.
func (r *request) produce(page *streamPage, key, value []byte) (ack client.Ack, err error) {
	if page.Topic == "" {
		return ack, invalid("Kafka clients cannot use this stream.")
	}
	rec := &kgo.Record{Topic: page.Topic, Key: key, Value: value}
	for _, line := range headerLines(r) {
		name, value, ok := strings.Cut(line, "=")
		if !ok || name == "" {
			return ack, invalid("Write each header as name=value, on its own line.")
		}
		rec.Headers = append(rec.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	opts := []kgo.Opt{kgo.ProducerBatchMaxBytes(2 * maxFormBytes), kgo.ProducerBatchCompression(kgo.NoCompression())}
	if shard := r.value("shard"); shard != "" {
		if rec.Partition, err = parseShard(shard, page.Shards); err != nil {
			return ack, err
		}
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	producer, err := r.newKafkaClient(opts...)
	if err != nil {
		return ack, err
	}
	defer producer.Close()
	result := make(chan error, 1)
	producer.Produce(r.ctx, rec, func(_ *kgo.Record, err error) { result <- err })
	select {
	case err := <-result:
		return client.Ack{Shard: uint32(rec.Partition), Offset: rec.Offset}, err //nolint:gosec // unused after an error
	case <-r.ctx.Done():
		return ack, r.ctx.Err()
	}
}
