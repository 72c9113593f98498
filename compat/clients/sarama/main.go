// Command sarama is the test agent for IBM/sarama. See package agent for the protocol.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/IBM/sarama"

	"github.com/felixlog/felix/compat/clients/agent"
)

func main() {
	if err := agent.Serve(os.Stdin, os.Stdout, library{}); err != nil {
		fmt.Fprintln(os.Stderr, "sarama:", err)
		os.Exit(1)
	}
}

// library implements agent.Library with sarama.
type library struct{}

var (
	_ agent.Library      = library{}
	_ agent.GroupLibrary = library{}
)

func (library) Version() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path == "github.com/IBM/sarama" {
				return "sarama " + m.Version[1:]
			}
		}
	}
	return "sarama"
}

// codecs maps Request.Codec to the library's codecs.
var codecs = map[string]sarama.CompressionCodec{
	"none": sarama.CompressionNone, "gzip": sarama.CompressionGZIP, "snappy": sarama.CompressionSnappy,
	"lz4": sarama.CompressionLZ4, "zstd": sarama.CompressionZSTD,
}

// config translates req into a sarama configuration that uses the newest protocol version.
func config(req agent.Request) (*sarama.Config, error) {
	c := sarama.NewConfig()
	c.Version = sarama.MaxVersion
	c.ClientID = "sarama-compat"
	c.Consumer.Return.Errors = true
	c.Producer.Return.Successes = true
	c.Producer.Partitioner = sarama.NewManualPartitioner
	c.Producer.Flush.Frequency = 100 * time.Millisecond
	if req.Codec != "" {
		codec, ok := codecs[req.Codec]
		if !ok {
			return nil, fmt.Errorf("unknown codec %q", req.Codec)
		}
		c.Producer.Compression = codec
	}
	for name, value := range req.Config {
		switch name {
		case "acks":
			acks, err := strconv.Atoi(value)
			if err != nil {
				return nil, err
			}
			c.Producer.RequiredAcks = sarama.RequiredAcks(acks)
		case "client.id":
			c.ClientID = value
		case "enable.idempotence":
			c.Producer.Idempotent = value == "true"
			c.Producer.RequiredAcks, c.Net.MaxOpenRequests = sarama.WaitForAll, 1
		case "isolation.level":
			if value == "read_committed" {
				c.Consumer.IsolationLevel = sarama.ReadCommitted
			}
		case "fetch.wait.max.ms":
			ms, err := strconv.Atoi(value)
			if err != nil {
				return nil, err
			}
			c.Consumer.MaxWaitTime = time.Duration(ms) * time.Millisecond
		default:
			return nil, fmt.Errorf("unknown setting %q", name)
		}
	}
	return c, nil
}

// newClient creates a client. If topicConfig is true, req.Config holds topic configs and is ignored.
func newClient(req agent.Request, topicConfig bool) (sarama.Client, error) {
	if topicConfig {
		req.Config = nil
	}
	c, err := config(req)
	if err != nil {
		return nil, err
	}
	cl, err := sarama.NewClient([]string{req.Bootstrap}, c)
	return cl, withCode(err)
}

// withCode wraps err in an agent.CodedError if it has a Kafka error code.
func withCode(err error) error {
	var code sarama.KError
	if errors.As(err, &code) {
		return &agent.CodedError{Code: int(code), Err: err}
	}
	var topic *sarama.TopicError
	if errors.As(err, &topic) {
		return &agent.CodedError{Code: int(topic.Err), Err: err}
	}
	return err
}

func (library) Metadata(_ context.Context, req agent.Request) (*agent.Metadata, error) {
	cl, err := newClient(req, false)
	if err != nil {
		return nil, err
	}
	admin, err := sarama.NewClusterAdminFromClient(cl)
	if err != nil {
		return nil, errors.Join(withCode(err), cl.Close())
	}
	defer func() { _ = admin.Close() }()
	out := &agent.Metadata{}
	brokers, _, err := admin.DescribeCluster()
	if err != nil {
		return nil, withCode(err)
	}
	for _, b := range brokers {
		broker := agent.Broker{ID: b.ID()}
		if broker.Host, broker.Port, err = splitHostPort(b.Addr()); err != nil {
			return nil, err
		}
		out.Brokers = append(out.Brokers, broker)
	}
	names := []string{req.Topic}
	if req.Topic == "" {
		if names, err = cl.Topics(); err != nil {
			return nil, withCode(err)
		}
	}
	topics, err := admin.DescribeTopics(names)
	if err != nil {
		return nil, withCode(err)
	}
	for _, t := range topics {
		topic := agent.Topic{Name: t.Name}
		if t.Err != sarama.ErrNoError {
			topic.Error = t.Err.Error()
		}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, agent.Partition{ID: p.ID, Leader: p.Leader, Replicas: p.Replicas, ISR: p.Isr})
		}
		out.Topics = append(out.Topics, topic)
	}
	return out, nil
}

func (library) Create(_ context.Context, req agent.Request) error {
	cl, err := newClient(req, true)
	if err != nil {
		return err
	}
	admin, err := sarama.NewClusterAdminFromClient(cl)
	if err != nil {
		return errors.Join(withCode(err), cl.Close())
	}
	defer func() { _ = admin.Close() }()
	return withCode(admin.CreateTopic(req.Topic, &sarama.TopicDetail{
		NumPartitions: req.Partitions, ReplicationFactor: 1, ConfigEntries: pointerValues(req.Config),
	}, false))
}

func pointerValues(config map[string]string) map[string]*string {
	out := map[string]*string{}
	for name, value := range config {
		out[name] = &value
	}
	return out
}

// Offsets returns -1 for a timestamp after the last record.
func (library) Offsets(_ context.Context, req agent.Request) ([]int64, error) {
	return offsets(req, req.Times...)
}

func (library) Watermarks(_ context.Context, req agent.Request) (first, next int64, err error) {
	got, err := offsets(req, sarama.OffsetOldest, sarama.OffsetNewest)
	if err != nil {
		return 0, 0, err
	}
	return got[0], got[1], nil
}

// offsets looks up the offset for each timestamp in the request's partition.
func offsets(req agent.Request, times ...int64) ([]int64, error) {
	cl, err := newClient(req, false)
	if err != nil {
		return nil, err
	}
	defer func() { _ = cl.Close() }()
	var out []int64
	for _, at := range times {
		offset, err := cl.GetOffset(req.Topic, req.Partition, at)
		if err != nil {
			return nil, withCode(err)
		}
		out = append(out, offset)
	}
	return out, nil
}

// Load is not implemented because the campaigns generate load with other clients.
func (library) Load(context.Context, agent.Request, func(agent.Event)) ([]int64, error) {
	return nil, agent.ErrUnsupported
}
