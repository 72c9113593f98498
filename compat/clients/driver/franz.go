package driver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/harness"
)

// franz implements agent.Library with franz-go: kgo for records, kadm for the rest.
type franz struct{}

var _ agent.Library = franz{}

// Franz starts an in-process agent for franz-go.
func Franz(ctx context.Context) (*Client, error) {
	return InProcess(ctx, "franz-go", franz{}, Features{FutureIsEnd: true})
}

// goModRequirement matches the franz-go version in go.mod. Test binaries have no build information to read it from.
var goModRequirement = regexp.MustCompile(`(?m)^\s*github\.com/twmb/franz-go v(\S+)`)

func (franz) Version() string {
	b, err := os.ReadFile(filepath.Join(harness.ModuleDir(), "go.mod"))
	if m := goModRequirement.FindSubmatch(b); err == nil && m != nil {
		return "franz-go " + string(m[1])
	}
	return "franz-go"
}

// withCode wraps err in an agent.CodedError if it has a Kafka error code.
func withCode(err error) error {
	var ke *kerr.Error
	if errors.As(err, &ke) {
		return &agent.CodedError{Code: int(ke.Code), Err: err}
	}
	return err
}

// codecs maps Request.Codec to the library's codecs.
var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

func dial(req agent.Request, opts ...kgo.Opt) (*kgo.Client, error) {
	security, err := securityOpts(req.Config)
	if err != nil {
		return nil, err
	}
	return kgo.NewClient(slices.Concat([]kgo.Opt{kgo.SeedBrokers(req.Bootstrap)}, security, opts)...)
}

// producerOpts returns the producer options for req. It ignores all of req.Config except "acks".
func producerOpts(req agent.Request) ([]kgo.Opt, error) {
	opts := []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(100 * time.Millisecond), kgo.DefaultProduceTopic(req.Topic),
	}
	if req.Codec != "" {
		codec, ok := codecs[req.Codec]
		if !ok {
			return nil, fmt.Errorf("unknown codec %q", req.Codec)
		}
		opts = append(opts, kgo.ProducerBatchCompression(codec))
	}
	switch acks := req.Config["acks"]; acks {
	case "", "all", "-1":
	case "0":
		opts = append(opts, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())
	case "1":
		opts = append(opts, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	default:
		return nil, fmt.Errorf("unknown acks %q", acks)
	}
	return opts, nil
}

func (franz) Metadata(ctx context.Context, req agent.Request) (*agent.Metadata, error) {
	cl, err := dial(req)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	var topics []string
	if req.Topic != "" {
		topics = []string{req.Topic}
	}
	m, err := kadm.NewClient(cl).Metadata(ctx, topics...)
	if err != nil {
		return nil, withCode(err)
	}
	out := &agent.Metadata{}
	for _, b := range m.Brokers {
		out.Brokers = append(out.Brokers, agent.Broker{ID: b.NodeID, Host: b.Host, Port: int(b.Port)})
	}
	for _, d := range m.Topics.Sorted() {
		t := agent.Topic{Name: d.Topic}
		if d.Err != nil {
			t.Error = d.Err.Error()
		}
		for _, p := range d.Partitions.Sorted() {
			t.Partitions = append(t.Partitions, agent.Partition{ID: p.Partition, Leader: p.Leader, Replicas: p.Replicas, ISR: p.ISR})
		}
		out.Topics = append(out.Topics, t)
	}
	return out, nil
}

func (franz) Create(ctx context.Context, req agent.Request) error {
	cl, err := dial(req)
	if err != nil {
		return err
	}
	defer cl.Close()
	configs := map[string]*string{}
	for name, value := range req.Config {
		configs[name] = kadm.StringPtr(value)
	}
	res, err := kadm.NewClient(cl).CreateTopic(ctx, req.Partitions, -1, configs, req.Topic)
	if err == nil {
		err = res.Err
	}
	return withCode(err)
}

func (franz) Produce(ctx context.Context, req agent.Request) ([]int64, error) {
	opts, err := producerOpts(req)
	if err != nil {
		return nil, err
	}
	cl, err := dial(req, opts...)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	offsets := make([]int64, len(req.Records))
	errs := make([]error, len(req.Records))
	for i, r := range req.Records {
		kr := &kgo.Record{Partition: r.Partition, Key: r.Key, Value: r.Value}
		if r.Timestamp != 0 {
			kr.Timestamp = time.UnixMilli(r.Timestamp)
		}
		for _, h := range r.Headers {
			kr.Headers = append(kr.Headers, kgo.RecordHeader{Key: h.Key, Value: h.Value})
		}
		cl.Produce(ctx, kr, func(done *kgo.Record, err error) { offsets[i], errs[i] = done.Offset, err })
	}
	if err := cl.Flush(ctx); err != nil {
		return nil, err
	}
	return offsets, withCode(errors.Join(errs...))
}

// Consume reads up to the high watermark as of the start of the call. It fetches control records, because one may
// occupy the last offset, but does not return them.
func (franz) Consume(ctx context.Context, req agent.Request) ([]agent.Record, error) {
	from := kgo.NewOffset().At(req.From)
	if req.From == agent.FromBeginning {
		from = kgo.NewOffset().AtStart()
	}
	assign := map[int32]kgo.Offset{}
	for _, p := range req.Assign {
		assign[p] = from
	}
	cl, err := dial(req, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{req.Topic: assign}),
		kgo.KeepControlRecords(), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	open, err := unreadEndOffsets(ctx, cl, req)
	if err != nil {
		return nil, err
	}
	var records []agent.Record
	for len(open) > 0 {
		fetches := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("partitions %v not at the end, %d records: %w", slices.Collect(maps.Keys(open)), len(records), context.Cause(ctx))
		}
		for _, e := range fetches.Errors() {
			return nil, withCode(e.Err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				records = append(records, toRecord(r))
			}
			if r.Offset+1 >= open[r.Partition] {
				delete(open, r.Partition)
			}
		})
	}
	slices.SortStableFunc(records, func(a, b agent.Record) int { return int(a.Partition - b.Partition) })
	return records, nil
}

// unreadEndOffsets returns the end offset of each assigned partition that has data at or after req.From.
func unreadEndOffsets(ctx context.Context, cl *kgo.Client, req agent.Request) (map[int32]int64, error) {
	adm := kadm.NewClient(cl)
	starts, err := adm.ListStartOffsets(ctx, req.Topic)
	if err == nil {
		err = starts.Error()
	}
	if err != nil {
		return nil, withCode(err)
	}
	ends, err := adm.ListEndOffsets(ctx, req.Topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return nil, withCode(err)
	}
	open := map[int32]int64{}
	for _, p := range req.Assign {
		start, _ := starts.Lookup(req.Topic, p)
		end, ok := ends.Lookup(req.Topic, p)
		if !ok {
			return nil, fmt.Errorf("no end offset for partition %d", p)
		}
		if end.Offset > max(start.Offset, req.From) {
			open[p] = end.Offset
		}
	}
	return open, nil
}

func toRecord(r *kgo.Record) agent.Record {
	out := agent.Record{Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, agent.Header{Key: h.Key, Value: h.Value})
	}
	return out
}

func (franz) Offsets(ctx context.Context, req agent.Request) ([]int64, error) {
	cl, err := dial(req)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	var out []int64
	for _, at := range req.Times {
		listed, err := kadm.NewClient(cl).ListOffsetsAfterMilli(ctx, at, req.Topic)
		if err == nil {
			err = listed.Error()
		}
		if err != nil {
			return nil, withCode(err)
		}
		o, ok := listed.Lookup(req.Topic, req.Partition)
		if !ok {
			return nil, fmt.Errorf("no offset for partition %d", req.Partition)
		}
		out = append(out, o.Offset)
	}
	return out, nil
}

func (franz) Watermarks(ctx context.Context, req agent.Request) (first, next int64, err error) {
	cl, err := dial(req)
	if err != nil {
		return 0, 0, err
	}
	defer cl.Close()
	adm := kadm.NewClient(cl)
	starts, err := adm.ListStartOffsets(ctx, req.Topic)
	if err != nil {
		return 0, 0, withCode(err)
	}
	ends, err := adm.ListEndOffsets(ctx, req.Topic)
	if err != nil {
		return 0, 0, withCode(err)
	}
	s, _ := starts.Lookup(req.Topic, req.Partition)
	e, ok := ends.Lookup(req.Topic, req.Partition)
	if !ok {
		return 0, 0, fmt.Errorf("no offsets for partition %d", req.Partition)
	}
	return s.Offset, e.Offset, withCode(errors.Join(s.Err, e.Err))
}

func (f franz) Tail(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	assign := map[int32]kgo.Offset{}
	for _, p := range req.Assign {
		req.Partition = p
		_, next, err := f.Watermarks(ctx, req)
		if err != nil {
			return err
		}
		assign[p] = kgo.NewOffset().At(next)
	}
	opts := []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{req.Topic: assign})}
	opts = append(opts, kgo.Rack(req.Config["client.rack"]))
	if req.Config["isolation.level"] == "read_committed" {
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if wait := req.Config["fetch.wait.max.ms"]; wait != "" {
		d, err := time.ParseDuration(wait + "ms")
		if err != nil {
			return err
		}
		opts = append(opts, kgo.FetchMaxWait(d))
	}
	cl, err := dial(req, opts...)
	if err != nil {
		return err
	}
	defer cl.Close()
	emit(agent.Event{Ready: true})
	for {
		fetches := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil
		}
		for _, e := range fetches.Errors() {
			return withCode(e.Err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			rec := toRecord(r)
			emit(agent.Event{Record: &rec})
		})
	}
}
