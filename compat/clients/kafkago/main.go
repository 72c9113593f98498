// Command kafkago is the test agent for segmentio/kafka-go. See package agent for the protocol.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/felixlog/felix/compat/clients/agent"
)

func main() {
	if err := agent.Serve(os.Stdin, os.Stdout, library{}); err != nil {
		fmt.Fprintln(os.Stderr, "kafkago:", err)
		os.Exit(1)
	}
}

// library implements agent.Library with kafka-go.
type library struct{}

var (
	_ agent.Library       = library{}
	_ agent.GroupLibrary  = library{}
	_ agent.FollowLibrary = library{}
)

func (library) Version() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path == "github.com/segmentio/kafka-go" {
				return "kafka-go " + m.Version[1:]
			}
		}
	}
	return "kafka-go"
}

// codecs maps Request.Codec to the library's codecs.
var codecs = map[string]kafka.Compression{
	"none": 0, "gzip": kafka.Gzip, "snappy": kafka.Snappy, "lz4": kafka.Lz4, "zstd": kafka.Zstd,
}

// newClient returns a client and a function that closes it. Until then, it stays connected and refreshes metadata.
func newClient(req agent.Request) (cl *kafka.Client, end func()) {
	transport := &kafka.Transport{MetadataTTL: time.Second, ClientID: "kafka-go-compat"}
	return &kafka.Client{Addr: kafka.TCP(req.Bootstrap), Timeout: 10 * time.Second, Transport: transport}, transport.CloseIdleConnections
}

// dialer returns the dialer for readers and group members.
func dialer() *kafka.Dialer {
	return &kafka.Dialer{ClientID: "kafka-go-compat", Timeout: 10 * time.Second, DualStack: true}
}

// withCode wraps err in an agent.CodedError if it has a Kafka error code.
func withCode(err error) error {
	var code kafka.Error
	if errors.As(err, &code) {
		return &agent.CodedError{Code: int(code), Err: err}
	}
	var written kafka.WriteErrors
	if errors.As(err, &written) {
		for _, e := range written {
			if e != nil {
				return withCode(e)
			}
		}
	}
	return err
}

func (library) Metadata(ctx context.Context, req agent.Request) (*agent.Metadata, error) {
	metadataReq := &kafka.MetadataRequest{}
	if req.Topic != "" {
		metadataReq.Topics = []string{req.Topic}
	}
	cl, end := newClient(req)
	defer end()
	m, err := cl.Metadata(ctx, metadataReq)
	if err != nil {
		return nil, withCode(err)
	}
	out := &agent.Metadata{}
	for _, b := range m.Brokers {
		out.Brokers = append(out.Brokers, agent.Broker{ID: int32(b.ID), Host: b.Host, Port: b.Port})
	}
	ids := func(brokers []kafka.Broker) []int32 {
		var out []int32
		for _, b := range brokers {
			out = append(out, int32(b.ID))
		}
		return out
	}
	for _, t := range m.Topics {
		topic := agent.Topic{Name: t.Name}
		if t.Error != nil {
			topic.Error = t.Error.Error()
		}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, agent.Partition{ID: int32(p.ID), Leader: int32(p.Leader.ID), Replicas: ids(p.Replicas), ISR: ids(p.Isr)})
		}
		out.Topics = append(out.Topics, topic)
	}
	return out, nil
}

func (library) Create(ctx context.Context, req agent.Request) error {
	topic := kafka.TopicConfig{Topic: req.Topic, NumPartitions: int(req.Partitions), ReplicationFactor: 1}
	for name, value := range req.Config {
		topic.ConfigEntries = append(topic.ConfigEntries, kafka.ConfigEntry{ConfigName: name, ConfigValue: value})
	}
	cl, end := newClient(req)
	defer end()
	res, err := cl.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{topic}})
	if err != nil {
		return withCode(err)
	}
	return withCode(res.Errors[req.Topic])
}

// Offsets returns -1 for a timestamp after the last record.
func (library) Offsets(ctx context.Context, req agent.Request) ([]int64, error) {
	var out []int64
	for _, at := range req.Times {
		conn, err := dialLeader(ctx, req, req.Partition)
		if err != nil {
			return nil, err
		}
		offset, err := conn.ReadOffset(time.UnixMilli(at))
		_ = conn.Close()
		if err != nil {
			return nil, withCode(err)
		}
		out = append(out, offset)
	}
	return out, nil
}

// dialLeader connects to a partition's leader.
func dialLeader(ctx context.Context, req agent.Request, partition int32) (*kafka.Conn, error) {
	conn, err := dialer().DialLeader(ctx, "tcp", req.Bootstrap, req.Topic, int(partition))
	if err != nil {
		return nil, withCode(err)
	}
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	return conn, nil
}

func (library) Watermarks(ctx context.Context, req agent.Request) (first, next int64, err error) {
	conn, err := dialLeader(ctx, req, req.Partition)
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = conn.Close() }()
	first, next, err = conn.ReadOffsets()
	return first, next, withCode(err)
}

// Load is not implemented because the campaigns generate load with other clients.
func (library) Load(context.Context, agent.Request, func(agent.Event)) ([]int64, error) {
	return nil, agent.ErrUnsupported
}

func (library) Produce(ctx context.Context, req agent.Request) ([]int64, error) {
	codec, ok := codecs[req.Codec]
	if req.Codec != "" && !ok {
		return nil, fmt.Errorf("unknown codec %q", req.Codec)
	}
	acks := kafka.RequireAll
	if value := req.Config["acks"]; value != "" && value != "all" {
		n, err := strconv.Atoi(value)
		if err != nil {
			return nil, err
		}
		acks = kafka.RequiredAcks(n)
	}
	offsets := make([]int64, len(req.Records))
	transport := &kafka.Transport{ClientID: "kafka-go-compat"}
	defer transport.CloseIdleConnections() // the writer does not close a caller's transport
	w := &kafka.Writer{
		Addr: kafka.TCP(req.Bootstrap), Topic: req.Topic, Compression: codec, RequiredAcks: acks, BatchTimeout: 100 * time.Millisecond,
		Balancer: kafka.BalancerFunc(func(m kafka.Message, _ ...int) int { return m.Partition }),
		Completion: func(messages []kafka.Message, err error) {
			for _, m := range messages {
				if err == nil {
					offsets[m.WriterData.(int)] = m.Offset
				}
			}
		},
		Transport: transport,
	}
	messages := make([]kafka.Message, 0, len(req.Records))
	for i, r := range req.Records {
		m := kafka.Message{Partition: int(r.Partition), Key: r.Key, Value: r.Value, WriterData: i}
		if r.Timestamp != 0 {
			m.Time = time.UnixMilli(r.Timestamp)
		}
		for _, h := range r.Headers {
			m.Headers = append(m.Headers, kafka.Header{Key: h.Key, Value: h.Value})
		}
		messages = append(messages, m)
	}
	err := w.WriteMessages(ctx, messages...)
	// Close waits for the completions.
	return offsets, withCode(errors.Join(err, w.Close()))
}

func toRecord(m kafka.Message) agent.Record {
	r := agent.Record{Partition: int32(m.Partition), Offset: m.Offset, Timestamp: m.Time.UnixMilli(), Key: m.Key, Value: m.Value}
	for _, h := range m.Headers {
		r.Headers = append(r.Headers, agent.Header{Key: h.Key, Value: h.Value})
	}
	return r
}

// roundTrip is the margin that kafka-go subtracts from MaxWait to get the broker's fetch wait. MaxWait itself is the
// response deadline, after which the reader reconnects. Below one second the margin is only a quarter of MaxWait, so
// on a busy machine every fetch may time out.
const roundTrip = time.Second

// logError logs errors that the library retries internally.
func logError(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
}

// newReader returns a reader of one partition that starts at offset from. wait is the broker's maximum fetch wait.
func newReader(req agent.Request, partition int32, from int64, wait time.Duration) (*kafka.Reader, error) {
	r := kafka.NewReader(kafka.ReaderConfig{
		Brokers: []string{req.Bootstrap}, Topic: req.Topic, Partition: int(partition), MinBytes: 1, MaxBytes: 10 << 20, MaxWait: wait + roundTrip,
		Dialer: dialer(), ReadBackoffMax: 200 * time.Millisecond, ErrorLogger: kafka.LoggerFunc(logError),
	})
	if err := r.SetOffset(from); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// idleTimeout is how long Consume waits for a record before assuming that the remaining offsets hold only control
// records or empty batches, which the reader skips silently. The tests detect any missing records.
const idleTimeout = 5 * time.Second

// Consume reads each partition up to its current end offset.
func (l library) Consume(ctx context.Context, req agent.Request) ([]agent.Record, error) {
	var records []agent.Record
	for _, p := range req.Assign {
		req.Partition = p
		first, end, err := l.Watermarks(ctx, req)
		if err != nil {
			return nil, err
		}
		if max(first, req.From) >= end {
			continue
		}
		r, err := newReader(req, p, max(first, req.From), 50*time.Millisecond)
		if err != nil {
			return nil, err
		}
		for next := int64(0); next < end; {
			idle, cancel := context.WithTimeout(ctx, idleTimeout)
			var m kafka.Message
			m, err = r.ReadMessage(idle)
			cancel()
			if err != nil {
				if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
					err = nil
				}
				break
			}
			records = append(records, toRecord(m))
			next = m.Offset + 1
		}
		if err := errors.Join(err, r.Close()); err != nil {
			return nil, withCode(err)
		}
	}
	return records, nil
}

func (l library) Tail(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	wait := 500 * time.Millisecond
	if value := req.Config["fetch.wait.max.ms"]; value != "" {
		ms, err := strconv.Atoi(value)
		if err != nil {
			return err
		}
		wait = time.Duration(ms) * time.Millisecond
	}
	messages := make(chan kafka.Message)
	for _, p := range req.Assign {
		req.Partition = p
		_, end, err := l.Watermarks(ctx, req)
		if err != nil {
			return err
		}
		r, err := newReader(req, p, end, wait)
		if err != nil {
			return err
		}
		defer func() { _ = r.Close() }()
		go read(ctx, r, func(m kafka.Message) {
			select {
			case messages <- m:
			case <-ctx.Done():
			}
		})
	}
	emit(agent.Event{Ready: true})
	for {
		select {
		case m := <-messages:
			r := toRecord(m)
			emit(agent.Event{Record: &r})
		case <-ctx.Done():
			return nil
		}
	}
}

// read calls each for every message until ctx is done, retrying after errors.
func read(ctx context.Context, r *kafka.Reader, each func(kafka.Message)) {
	for ctx.Err() == nil {
		m, err := r.ReadMessage(ctx)
		if err == nil {
			each(m)
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}
