package main

import (
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// noSyncText states the durability of a comparison with Kafka.
const noSyncText = " Neither server syncs on a timer or before acknowledging."

// kafkaVariants holds the servers of most single-node comparisons with Kafka.
var kafkaVariants = []variant{kafkaVariant, noSyncVariant}

// rawProduceSpec returns a load of pre-encoded batches of 1 KiB records, on four connections and partitions.
func rawProduceSpec(batchBytes int) load.Spec {
	return load.Spec{
		Kind: load.Produce, Client: "raw", Partitions: 4, Producers: 4, RecordBytes: 1024, BatchBytes: batchBytes,
	}
}

var throughputMeasures = []report.Measure{report.Higher("throughput", "MB/s"), report.Lower("CPU per GB", "core-s/GB")}

func (b *bench) produceThroughput(ctx context.Context) {
	for _, batch := range []struct {
		name  string
		bytes int
	}{{"64KiB", 64 << 10}, {"1MB", 1_000_000}} {
		s := b.newScenario("produce", "batch-"+batch.name, fmt.Sprintf("Pre-encoded idempotent acks=all batches of %s "+
			"with 1 KiB records, in plaintext. 4 partitions with one connection and 5 requests in flight each.%s",
			batch.name, noSyncText), throughputColumns...)
		if s != nil {
			setUp := b.sameTopicTrials(rawProduceSpec(batch.bytes), throughput)
			b.compare(ctx, s, comparison{variants: kafkaVariants, setUp: setUp, cost: "core-s/GB"})
			s.Compare("felix", "kafka", throughputMeasures...)
		}
	}
}

// compressedProduce measures the validation of compressed batches, for which both servers decompress every batch.
func (b *bench) compressedProduce(ctx context.Context) {
	for _, codec := range rawkafka.Codecs {
		for _, batch := range []struct {
			name  string
			bytes int
		}{{"16KiB", 16 << 10}, {"1MB", 1_000_000}} {
			s := b.newScenario("compressed", codec+"/batch-"+batch.name, fmt.Sprintf("Like `produce`, but with JSON "+
				"events of 256 bytes in %s batches of %s. All sizes are before compression.%s",
				codec, batch.name, noSyncText), throughputColumns...)
			if s == nil {
				continue
			}
			spec := rawProduceSpec(batch.bytes)
			spec.Codec, spec.RecordBytes = codec, 256
			b.compare(ctx, s, comparison{
				variants: kafkaVariants, setUp: b.sameTopicTrials(spec, throughput), cost: "core-s/GB",
			})
			s.Compare("felix", "kafka", throughputMeasures...)
		}
	}
}

// sameTopicTrials returns a setUp function whose trials all run spec on the same topics. Retention limits their size.
func (b *bench) sameTopicTrials(spec load.Spec, figures func(*load.Result) report.Figures) setUpFunc {
	return func(ctx context.Context, v variant) (trial, error) {
		srv, err := b.sharedServer(ctx, v)
		if err != nil {
			return nil, err
		}
		spec := spec
		err = b.newTopics(ctx, srv, &spec, topicConfigs(segmentBytes))
		return b.topicTrial(srv, spec, figures), err
	}
}

// topicTrial returns a trial that runs spec on its new topics, and checks that they have every acknowledged record.
func (b *bench) topicTrial(srv *server.Server, spec load.Spec, figures func(*load.Result) report.Figures) trial {
	var acknowledged int64
	return func(ctx context.Context, window time.Duration) (report.Figures, error) {
		res, err := b.load(ctx, srv, timed(spec, window))
		if err != nil {
			return nil, err
		}
		acknowledged += res.AllRecords
		return figures(res), checkRecords(ctx, srv, acknowledged, spec.TopicNames()...)
	}
}
