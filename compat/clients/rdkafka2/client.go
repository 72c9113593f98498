package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/felixlog/felix/compat/clients/agent"
)

// library implements agent.Library with confluent-kafka-go.
type library struct{}

var _ agent.Library = library{}

// callTimeoutMS is the timeout for blocking librdkafka calls.
const callTimeoutMS = 20_000

func (library) Version() string {
	_, version := kafka.LibraryVersion()
	return "librdkafka " + version
}

// config returns defaults overridden by req.Config.
func config(req agent.Request, defaults kafka.ConfigMap) *kafka.ConfigMap {
	m := kafka.ConfigMap{"bootstrap.servers": req.Bootstrap}
	if !req.LibraryDefaults {
		maps.Copy(m, defaults)
	}
	for name, value := range req.Config {
		m[name] = value
	}
	return &m
}

// withCode wraps a librdkafka error in an agent.CodedError. Client-side errors have negative codes.
func withCode(err error) error {
	var kerr kafka.Error
	if errors.As(err, &kerr) {
		return &agent.CodedError{Code: int(kerr.Code()), Err: err}
	}
	return err
}

// Metadata uses the admin client, which needs no group ID.
func (library) Metadata(_ context.Context, req agent.Request) (*agent.Metadata, error) {
	admin, err := kafka.NewAdminClient(config(req, nil))
	if err != nil {
		return nil, fmt.Errorf("admin client: %w", err)
	}
	defer admin.Close()
	var topic *string
	if req.Topic != "" {
		topic = &req.Topic
	}
	m, err := admin.GetMetadata(topic, topic == nil, callTimeoutMS)
	if err != nil {
		return nil, withCode(err)
	}
	out := &agent.Metadata{}
	for _, b := range m.Brokers {
		out.Brokers = append(out.Brokers, agent.Broker{ID: b.ID, Host: b.Host, Port: b.Port})
	}
	for name, t := range m.Topics {
		topic := agent.Topic{Name: name}
		if t.Error.Code() != kafka.ErrNoError {
			topic.Error = t.Error.Error()
		}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, agent.Partition{ID: p.ID, Leader: p.Leader, Replicas: p.Replicas, ISR: p.Isrs})
		}
		out.Topics = append(out.Topics, topic)
	}
	return out, nil
}

func (library) Create(ctx context.Context, req agent.Request) error {
	// Here req.Config holds topic configs, not client settings.
	admin, err := kafka.NewAdminClient(&kafka.ConfigMap{"bootstrap.servers": req.Bootstrap})
	if err != nil {
		return fmt.Errorf("admin client: %w", err)
	}
	defer admin.Close()
	results, err := admin.CreateTopics(ctx, []kafka.TopicSpecification{{
		Topic: req.Topic, NumPartitions: int(req.Partitions), ReplicationFactor: 1, Config: req.Config,
	}})
	if err != nil {
		return withCode(err)
	}
	for _, r := range results {
		if r.Error.Code() != kafka.ErrNoError {
			return withCode(r.Error)
		}
	}
	return nil
}

func (library) Produce(ctx context.Context, req agent.Request) ([]int64, error) {
	defaults := kafka.ConfigMap{"acks": "all", "linger.ms": 100}
	if req.Codec != "" {
		defaults["compression.codec"] = req.Codec
	}
	producer, err := kafka.NewProducer(config(req, defaults))
	if err != nil {
		return nil, fmt.Errorf("producer: %w", err)
	}
	defer producer.Close()
	reports := make(chan kafka.Event, len(req.Records))
	for i, r := range req.Records {
		if err := producer.Produce(message(req.Topic, r, i), reports); err != nil {
			return nil, withCode(err)
		}
	}
	offsets := make([]int64, len(req.Records))
	for range req.Records {
		select {
		case event := <-reports:
			m, ok := event.(*kafka.Message)
			if !ok {
				return nil, fmt.Errorf("unexpected event %v", event)
			}
			if m.TopicPartition.Error != nil {
				return nil, withCode(m.TopicPartition.Error)
			}
			offsets[m.Opaque.(int)] = int64(m.TopicPartition.Offset)
		case event := <-producer.Events():
			if kerr, ok := event.(kafka.Error); ok && kerr.IsFatal() {
				return nil, withCode(kerr)
			}
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for delivery: %w", context.Cause(ctx))
		}
	}
	return offsets, nil
}

// Transact implements agent.TransactionLibrary.
func (library) Transact(req agent.Request) error {
	ctx, cancel := context.WithTimeout(context.Background(), agent.DefaultTimeout)
	defer cancel()
	consumer, err := kafka.NewConsumer(config(req, kafka.ConfigMap{"group.id": req.Group.ID}))
	if err != nil {
		return err
	}
	defer func() { _ = consumer.Close() }()
	group, err := consumer.GetConsumerGroupMetadata()
	if err != nil {
		return err
	}
	defaults := kafka.ConfigMap{"transactional.id": req.Topic, "go.delivery.reports": false}
	p, err := kafka.NewProducer(config(req, defaults))
	if err != nil {
		return err
	}
	defer p.Close()
	err = p.InitTransactions(ctx)
	for i, end := range []func(context.Context) error{p.CommitTransaction, p.AbortTransaction, p.CommitTransaction} {
		if err != nil {
			break
		}
		err = errors.Join(p.BeginTransaction(), p.Produce(message(req.Topic, agent.Record{Partition: 0}, nil), nil),
			p.Produce(message(req.Topic, agent.Record{Partition: 1}, nil), nil))
		p.Flush(callTimeoutMS) // an abort would discard unsent records
		offsets := []kafka.TopicPartition{{Topic: &req.Topic, Partition: int32(i), Offset: kafka.Offset(i + 1)}}
		err = errors.Join(err, p.SendOffsetsToTransaction(ctx, offsets, group), end(ctx))
	}
	return withCode(err)
}

// message converts r to a librdkafka message. opaque is returned in the delivery report.
func message(topic string, r agent.Record, opaque any) *kafka.Message {
	m := &kafka.Message{
		TopicPartition: kafka.TopicPartition{Topic: &topic, Partition: r.Partition},
		Key:            r.Key,
		Value:          r.Value,
		Opaque:         opaque,
	}
	if r.Timestamp != 0 {
		m.Timestamp = time.UnixMilli(r.Timestamp)
	}
	for _, h := range r.Headers {
		m.Headers = append(m.Headers, kafka.Header{Key: h.Key, Value: h.Value})
	}
	return m
}

// Load produces round-robin across partitions with an idempotent producer that retries forever.
func (library) Load(ctx context.Context, req agent.Request, emit func(agent.Event)) ([]int64, error) {
	load := req.Load
	if load == nil || len(load.First) == 0 || load.MaxInFlight <= 0 {
		return nil, errors.New("load: missing or invalid parameters")
	}
	producer, err := kafka.NewProducer(config(req, kafka.ConfigMap{
		"enable.idempotence": true,
		"acks":               "all",
		"linger.ms":          5,
		"message.timeout.ms": 0, // no timeout
		// A killed broker restarts within two seconds, so keep the backoff short.
		"reconnect.backoff.max.ms":           500,
		"topic.metadata.refresh.interval.ms": 1000,
	}))
	if err != nil {
		return nil, fmt.Errorf("producer: %w", err)
	}
	defer producer.Close()
	if load.Transactional {
		return transactionalLoad(ctx, producer, req, emit)
	}
	var (
		next     = append([]int64(nil), load.First...)
		reports  = make(chan kafka.Event, load.MaxInFlight)
		inFlight int
	)
	handleReport := func(event kafka.Event) {
		inFlight--
		acks := drainReports(event, reports, &inFlight, emit)
		if len(acks) > 0 {
			emit(agent.Event{Acks: acks})
		}
	}
	pace := agent.NewPacer(load.Rate)
	inBurst := func() bool { return load.Burst && pace.Sent()%int64(len(next)) != 0 }
	for ctx.Err() == nil {
		for inFlight < load.MaxInFlight && (pace.Due() || inBurst()) {
			p := int32(pace.Sent() % int64(len(next)))
			value := agent.LoadValue(load.Name, p, next[p], load.Size)
			record := agent.Record{Partition: p, Value: value}
			err := producer.Produce(message(req.Topic, record, agent.Ack{Partition: p, Sequence: next[p]}), reports)
			if err != nil {
				return next, withCode(fmt.Errorf("produce: %w", err))
			}
			next[p]++
			inFlight++
			pace.Count()
		}
		select {
		case event := <-reports:
			handleReport(event)
		case event := <-producer.Events():
			if kerr, ok := event.(kafka.Error); ok && kerr.IsFatal() {
				return next, withCode(fmt.Errorf("fatal: %w", kerr))
			}
		case <-pace.Wait(inFlight < load.MaxInFlight):
		case <-ctx.Done():
		}
	}
	limit := time.NewTimer(agent.DrainTimeout)
	defer limit.Stop()
	for inFlight > 0 {
		select {
		case event := <-reports:
			handleReport(event)
		case <-producer.Events():
		case <-limit.C:
			return next, fmt.Errorf("load: %d records unacknowledged after %v", inFlight, agent.DrainTimeout)
		}
	}
	return next, nil
}

// transactionalLoad commits transactions with one record for each partition until ctx is done.
func transactionalLoad(ctx context.Context, p *kafka.Producer, req agent.Request, emit func(agent.Event)) ([]int64, error) {
	load, next := req.Load, append([]int64(nil), req.Load.First...)
	// The last transaction must finish although ctx is done.
	unlimited := context.WithoutCancel(ctx)
	if err := p.InitTransactions(unlimited); err != nil {
		return next, withCode(err)
	}
	reports := make(chan kafka.Event, len(next))
	tick := time.NewTicker(time.Duration(len(next)) * time.Second / time.Duration(max(1, load.Rate)))
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-p.Events(): // connection errors; the commit reports those that matter
			continue
		case <-tick.C:
		}
		err := p.BeginTransaction()
		for i, sequence := range next {
			ack := agent.Ack{Partition: int32(i), Sequence: sequence}
			record := agent.Record{Partition: ack.Partition, Value: agent.LoadValue(load.Name, ack.Partition, sequence, load.Size)}
			err = errors.Join(err, p.Produce(message(req.Topic, record, ack), reports))
			next[i]++
		}
		if err == nil {
			err = p.CommitTransaction(unlimited)
		}
		if err != nil {
			return next, withCode(err)
		}
		for inFlight := len(next); inFlight > 0; {
			inFlight--
			emit(agent.Event{Acks: drainReports(<-reports, reports, &inFlight, emit)})
		}
	}
	return next, nil
}

// drainReports processes event and any delivery reports already queued. It emits failures and returns the acks.
func drainReports(event kafka.Event, reports <-chan kafka.Event, inFlight *int, emit func(agent.Event)) []agent.Ack {
	var acks []agent.Ack
	for {
		m, ok := event.(*kafka.Message)
		switch {
		case !ok:
			emit(agent.Event{Failed: fmt.Sprintf("unexpected event %v", event)})
		case m.TopicPartition.Error != nil:
			ack := m.Opaque.(agent.Ack)
			failed := agent.Event{Failed: fmt.Sprintf("partition %d sequence %d: %v", ack.Partition, ack.Sequence, m.TopicPartition.Error)}
			var kerr kafka.Error
			if errors.As(m.TopicPartition.Error, &kerr) {
				failed.Code = int(kerr.Code())
			}
			emit(failed)
		default:
			ack := m.Opaque.(agent.Ack)
			ack.Offset = int64(m.TopicPartition.Offset)
			acks = append(acks, ack)
		}
		select {
		case event = <-reports:
			*inFlight--
		default:
			return acks
		}
	}
}
