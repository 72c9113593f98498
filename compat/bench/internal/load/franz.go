package load

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// wireStats counts a client's network bytes.
type wireStats struct{ written, read atomic.Int64 }

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (w *wireStats) OnBrokerWrite(_ kgo.BrokerMetadata, _ int16, n int, _, _ time.Duration, _ error) {
	w.written.Add(int64(n))
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (w *wireStats) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, n int, _, _ time.Duration, _ error) {
	w.read.Add(int64(n))
}

// producerOpts returns the franz-go producer options for spec.
func producerOpts(spec *Spec, w *wireStats) ([]kgo.Opt, error) {
	opts := []kgo.Opt{
		kgo.SeedBrokers(spec.Broker), kgo.WithHooks(w),
		kgo.ProducerLinger(time.Duration(spec.LingerMS) * time.Millisecond),
		kgo.RecordDeliveryTimeout(time.Minute), kgo.RequestTimeoutOverhead(30 * time.Second),
		kgo.ProduceRequestTimeout(30 * time.Second),
		DialExcept(spec.Unreachable), kgo.ProducerBatchCompression(kgo.NoCompression()),
	}
	switch spec.Acks {
	case 0:
		opts = append(opts, kgo.RequiredAcks(kgo.NoAck()))
	case 1:
		opts = append(opts, kgo.RequiredAcks(kgo.LeaderAck()))
	case -1:
		opts = append(opts, kgo.RequiredAcks(kgo.AllISRAcks()))
	default:
		return nil, fmt.Errorf("acks %d", spec.Acks)
	}
	if !spec.Idempotent {
		opts = append(opts, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(max(spec.InFlight, 5)))
	}
	batch := spec.BatchBytes
	if batch == 0 {
		batch = 1_000_000
	}
	opts = append(opts, kgo.ProducerBatchMaxBytes(int32(batch)))
	// Buffer about 64 MiB, enough to keep every partition busy.
	opts = append(opts, kgo.MaxBufferedRecords(min(max(64<<20/spec.RecordBytes, 1000), 500_000)))
	if spec.Spread != "" {
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	return opts, nil
}

// partitioner returns a function that maps a producer's nth record to a partition, or nil to let the client choose.
// With several topics, partition p of topic t has index t*Partitions + p.
func partitioner(spec *Spec, producer int) func(n int64) int32 {
	parts := int64(spec.Partitions) * int64(max(spec.Topics, 1))
	switch spec.Spread {
	case "own":
		p := int32(int64(producer) % parts)
		return func(int64) int32 { return p }
	case "turn":
		perBatch := int64(max(1, spec.BatchBytes/(spec.RecordBytes+12)))
		return func(n int64) int32 { return int32(n / perBatch % parts) }
	case "each":
		return func(n int64) int32 { return int32(n % parts) }
	}
	return nil
}

// consumerOpts returns the franz-go options for consuming the given partitions from an offset.
func consumerOpts(spec *Spec, topic string, partitions []int32, at kgo.Offset, w *wireStats) []kgo.Opt {
	m := make(map[int32]kgo.Offset, len(partitions))
	for _, p := range partitions {
		m[p] = at
	}
	isolation := kgo.ReadUncommitted()
	if spec.ReadCommitted {
		isolation = kgo.ReadCommitted()
	}
	return []kgo.Opt{
		kgo.SeedBrokers(spec.Broker), kgo.WithHooks(w),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: m}), kgo.Rack(spec.Rack),
		kgo.FetchMaxWait(500 * time.Millisecond), kgo.FetchMinBytes(1), kgo.FetchIsolationLevel(isolation),
	}
}

// allPartitions returns the partition numbers 0 to n-1.
func allPartitions(n int) []int32 {
	out := make([]int32, n)
	for i := range out {
		out[i] = int32(i)
	}
	return out
}

// ping connects the client, so that connection setup is not measured.
func ping(ctx context.Context, cl *kgo.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return cl.Ping(ctx)
}

// DialExcept makes connections to one address fail immediately. Otherwise a client that picked a paused node for a
// metadata request would wait for its own request timeout.
func DialExcept(unreachable string) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == unreachable {
			return nil, &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
		}
		return (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, network, addr)
	})
}
